import { randomUUID } from "node:crypto"
import type { ActorAddress } from "./links.ts"

/** A call that the console's form has made, or has refused to make. */
export interface FormCall extends ActorAddress {
  readonly method: string
  readonly traceId: string | undefined
  /** The submitted fields, with which the form is filled in again. */
  readonly form: URLSearchParams
  readonly startMs: number
  readonly endMs: number
  readonly outcome:
    | { readonly _tag: "Returned"; readonly result: unknown }
    | { readonly _tag: "Failed"; readonly cause: unknown }
}

const CALLS_MAX = 32

/** The form's latest calls. A result has an address of its own, so that a reload does not call again. */
export class CallHistory {
  readonly #calls = new Map<string, FormCall>()

  /** Returns the call's id. */
  add(call: FormCall): string {
    const id = randomUUID()
    this.#calls.set(id, call)
    if (this.#calls.size > CALLS_MAX) this.#calls.delete(this.#calls.keys().next().value ?? "")
    return id
  }

  get(id: string | undefined, of: ActorAddress): FormCall | undefined {
    const call = this.#calls.get(id ?? "")
    return call?.type === of.type && call.key === of.key ? call : undefined
  }
}
