import { once } from "node:events"
import { createServer, type IncomingMessage } from "node:http"
import type { AddressInfo } from "node:net"
import { json } from "node:stream/consumers"
import { z } from "zod"

const CARD_LIMIT_CENTS = 6000

const Body = z.object({
  reference: z.string().default(""),
  cents: z.int().default(0),
  to: z.string().default(""),
})

/** A request that the stub has executed, or has recognised as a repetition. */
export interface StubRequest {
  readonly path: string
  readonly id: string
}

/** Stands in for a payment provider: an HTTP server that executes each `Idempotency-Key` once. */
export class ProviderStub implements Disposable {
  /** Every charge that was accepted. */
  readonly charges: Array<{ readonly reference: string; readonly cents: number }> = []
  /** The references that were refunded. */
  readonly refunds = new Set<string>()
  /** The recipient of every mail. */
  readonly mails: Array<string> = []
  /** Delays each answer, so that a test can kill the caller meanwhile. */
  beforeAnswer: (request: StubRequest) => Promise<void> | void = () => {}
  /** The status of each answer, by the request's id. */
  readonly #answers = new Map<string, number>()
  readonly #server = createServer((request, response) => {
    void this.#answer(request)
      .catch(() => 400)
      .then((status) => response.writeHead(status, { connection: "close" }).end())
  })

  /** Listens on a free port of the loopback interface. The stub does not keep its process alive. */
  static async start(): Promise<ProviderStub> {
    const stub = new ProviderStub()
    await once(stub.#server.listen(0, "127.0.0.1").unref(), "listening")
    return stub
  }

  get url(): string {
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}` // the server listens on TCP
  }

  [Symbol.dispose](): void {
    this.#server.close().closeAllConnections()
  }

  async #answer(request: IncomingMessage): Promise<number> {
    const [path, id] = [request.url ?? "", z.string().parse(request.headers["idempotency-key"])]
    const body = Body.parse(await json(request))
    const status = this.#answers.get(id) ?? this.#execute(path, body)
    this.#answers.set(id, status)
    await this.beforeAnswer({ path, id })
    return status
  }

  #execute(path: string, { reference, cents, to }: z.infer<typeof Body>): number {
    if (path.endsWith("/charges")) {
      if (cents > CARD_LIMIT_CENTS || this.refunds.has(reference)) return 402
      this.charges.push({ reference, cents })
    } else if (path.endsWith("/refunds")) this.refunds.add(reference)
    else if (path.endsWith("/mails")) this.mails.push(to)
    else return 404
    return 204
  }
}
