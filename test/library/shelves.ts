import type { StandardSchemaV1 } from "@standard-schema/spec"
import { Schema } from "effect"
import { ActorError, Command, Query, Replicated, stateMachine } from "lockstep"
import { z } from "zod"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

/** A class factory: one actor class per item type. */
function shelf<Item>(name: string, schema: StandardSchemaV1<Item>) {
  @Replicated({ name, version: 1, mode })
  class Shelf {
    items = new Map<string, Item>()

    @Command({ args: [z.string().min(1), schema] })
    put(id: string, item: Item): number {
      this.items.set(id, item)
      return this.items.size
    }

    @Command()
    take(id: string): Item {
      const item = this.items.get(id)
      if (item === undefined) throw new ActorError("NotThere", { id })
      this.items.delete(id)
      return item
    }

    @Query()
    find(id: string): Item | undefined {
      return this.items.get(id)
    }

    @Query()
    list(): ReadonlyArray<Item> {
      return [...this.items.values()]
    }
  }
  return Shelf
}

/** Uses a Zod schema. */
export const Books = shelf("library/Books", z.object({ title: z.string(), pages: z.number().int() }))

/** Uses an Effect schema. */
export const Films = shelf(
  "library/Films",
  Schema.toStandardSchemaV1(Schema.Struct({ title: Schema.String, minutes: Schema.Int })),
)

/** A FIFO queue: a generic base class for actors. */
abstract class Queue<Job> {
  waiting: Array<Job> = []

  @Command()
  next(): Job | undefined {
    return this.waiting.shift()
  }

  @Query()
  size(): number {
    return this.waiting.length
  }

  protected add(job: Job): number {
    return this.waiting.push(job)
  }
}

const Mail = z.object({ to: z.email(), text: z.string().max(1000), urgent: z.boolean().optional() })
type Mail = z.infer<typeof Mail>

@Replicated({ name: "library/Outbox", version: 1, mode })
export class Outbox extends Queue<Mail> {
  @Command({ args: [Mail] })
  send(mail: Mail): number {
    if (mail.urgent !== true) return this.add(mail)
    return this.waiting.unshift(mail)
  }
}
