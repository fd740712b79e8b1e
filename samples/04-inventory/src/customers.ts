import { setTimeout as sleep } from "node:timers/promises"
import { type Client, LockstepError, OutcomeUnknown } from "lockstep"
import { inventoryOf, type Replication, type Reservation } from "./inventory.ts"

/** An acknowledged reservation, and when the customer received it. */
export interface Acknowledgement {
  readonly reservation: Reservation
  readonly atMs: number
}

/** Eight customers, each of whom makes one reservation after another. */
export class Customers {
  readonly acknowledgements: Array<Acknowledgement> = []
  /** Number of unknown outcomes that a customer retried. `gaveUp` counts the others. */
  askedAgain = 0
  gaveUp = 0
  readonly #item
  readonly #client: Client
  readonly #open: ReadonlyArray<Promise<void>>
  #isClosing = false

  constructor(client: Client, replication: Replication) {
    this.#client = client
    this.#item = client.actor(inventoryOf(replication), "lamp")
    // Every fourth customer never retries an unknown outcome.
    this.#open = Array.from({ length: 8 }, (_, i) => this.#shop({ retries: i % 4 !== 0 }))
  }

  /** Stops reserving, and resolves once all open calls have finished. */
  async stop(): Promise<void> {
    this.#isClosing = true
    await Promise.all(this.#open)
  }

  /** Queries the reservations that the group holds. */
  reserved(): Promise<ReadonlyArray<Reservation>> {
    return this.#item.reserved()
  }

  async #shop(customer: { readonly retries: boolean }): Promise<void> {
    while (!this.#isClosing) {
      const reservation = await this.#reserve(customer)
      if (reservation !== undefined) this.acknowledgements.push({ reservation, atMs: performance.now() })
    }
  }

  async #reserve({ retries }: { readonly retries: boolean }): Promise<Reservation | undefined> {
    let attempt: () => Promise<Reservation> = () => this.#item.reserve()
    for (;;) {
      try {
        return await attempt()
      } catch (error) {
        if (!(error instanceof LockstepError)) throw error
        if (error.tookEffect === "no") {
          await sleep(20) // not executed: there is no primary, or it has too few backups
        } else if (retries && error instanceof OutcomeUnknown) {
          this.askedAgain++
          attempt = () => this.#client.retry(error) as Promise<Reservation> // the result of reserve()
        } else {
          this.gaveUp++
          return undefined
        }
      }
    }
  }
}
