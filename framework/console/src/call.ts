import { argumentsFromJson } from "lockstep/dynamic"
import type { FormCall } from "./call-history.ts"
import { argumentsOfForm } from "./fields.ts"
import { linkToActor, type Query } from "./links.ts"
import type { Sources } from "./sources.ts"

/** Makes the call that the form describes, and returns the address that shows its result or error. */
export async function submitCall(sources: Sources, query: Query, form: URLSearchParams): Promise<string> {
  const { class: type = "", key = "", method = "" } = query
  let [startMs, traceId]: [number, string | undefined] = [Date.now(), undefined]
  const call = async (): Promise<FormCall["outcome"]> => {
    const described = await (await sources.client()).methodOf(type, method)
    const chosen = sources.callerChoicesOf(described).find((name) => name === form.get("caller"))
    const args = await argumentsFromJson(described, argumentsOfForm(described, form))
    const client = await sources.client(chosen)
    const idempotencyKey = form.get("idempotency-key") || undefined
    startMs = Date.now()
    const traced = sources.traced(() => client.call(type, key, method, args, { idempotencyKey }))
    traceId = traced.traceId
    return { _tag: "Returned", result: (await traced.result).result }
  }
  const outcome = await call().catch((cause: unknown): FormCall["outcome"] => ({ _tag: "Failed", cause }))
  const id = sources.history.add({ type, key, method, traceId, form, startMs, endMs: Date.now(), outcome })
  return `${linkToActor({ type, key }, { method, result: id })}#result`
}
