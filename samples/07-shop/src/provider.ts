import { ActorError, dependency } from "lockstep"
import { ProviderStub } from "./provider-stub.ts"

/** The provider at `PROVIDER_URL`. Without that variable, each replica starts a stub of its own. */
export const Provider = dependency(
  "provider",
  async () => new ProviderClient(process.env["PROVIDER_URL"] ?? (await ProviderStub.start()).url),
)

/** The provider recognises a repeated request by its id. */
interface Attempt {
  readonly id: string
  readonly signal?: AbortSignal
}

/** The HTTP client of a payment provider, which also mails receipts. */
export class ProviderClient {
  readonly #url: string

  constructor(url: string) {
    this.#url = url
  }

  charge(reference: string, cents: number, attempt: Attempt): Promise<void> {
    return this.#post("charges", { reference, cents }, attempt)
  }

  /** Returns the money of a charge. If that charge has not arrived yet, the provider will refuse it. */
  refund(reference: string, attempt: Attempt): Promise<void> {
    return this.#post("refunds", { reference }, attempt)
  }

  mail(to: string, cents: number, attempt: Attempt): Promise<void> {
    return this.#post("mails", { to, cents }, attempt)
  }

  /** An ActorError is final. After any other error, a workflow tries again. */
  async #post(path: string, body: object, { id, signal }: Attempt): Promise<void> {
    const response = await fetch(`${this.#url}/${path}`, {
      method: "POST",
      headers: { "content-type": "application/json", "idempotency-key": id },
      body: JSON.stringify(body),
      signal: signal ?? AbortSignal.timeout(10_000),
    })
    const text = await response.text()
    if (response.status === 402) throw new ActorError("CardDeclined")
    if (!response.ok) throw new Error(`The provider answered ${response.status}: ${text}`)
  }
}
