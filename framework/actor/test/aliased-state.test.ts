import { EventEmitter } from "node:events"
import { type ActorRowSource, Command, defineActor, Query, Replicated } from "@lockstep/actor"
import { describe, expect, it } from "vitest"
import { mode, Stage } from "./stage.ts"

describe("an actor that shares state with other code", () => {
  it("is rejected if a field initializer is a shared object", () => {
    const DEFAULTS = { currency: "EUR", tags: new Array<string>() }
    @Replicated({ name: "Shop", version: 1, mode })
    class Shop {
      settings = DEFAULTS
      @Command()
      tag(tag: string): number {
        return this.settings.tags.push(tag)
      }
    }
    expect(() => defineActor(Shop)).toThrow(/^Shop: all instances share the object at state\.settings,/)
  })

  it("is rejected if the shared object is nested", () => {
    const TAGS = new Array<string>()
    @Replicated({ name: "Shelf", version: 1, mode })
    class Shelf {
      settings = { tags: TAGS }
      @Query()
      tags(): ReadonlyArray<string> {
        return this.settings.tags
      }
    }
    expect(() => defineActor(Shelf)).toThrow(
      /^Shelf: all instances share the object at state\.settings\.tags,/,
    )
  })

  it("returns the same outcome whether or not it was evicted", () => {
    const EMPTY: Array<string> = []
    @Replicated({ name: "Cart", version: 1, mode })
    class Cart {
      items: Array<string> = []
      @Command()
      clear(): void {
        this.items = EMPTY
      }
      @Command()
      add(item: string): number {
        return this.items.push(item)
      }
    }
    const play = (bytesMax: number) => {
      EMPTY.length = 0 // each replica is a separate process
      const rows = new Map<string, Uint8Array>()
      const shelf: ActorRowSource = { read: (_, key) => rows.get(key), rows: () => [] }
      const stage = new Stage("checked", Cart)
      stage.noteChanges({ rowSource: shelf, bytesMax })
      stage.call(Cart, "clear")
      for (const { key, bytes } of stage.takeChanges(1)) rows.set(key, bytes)
      stage.actors.evictCheckpointed(1)
      stage.call(Cart, "add", "a")
      stage.call(Cart, "clear")
      return stage.call(Cart, "add", "b")
    }
    expect(play(0)).toEqual(play(1e9))
  })

  it("detects a mutation by a callback that outlived a synchronous command", () => {
    const rates = new EventEmitter()
    @Replicated({ name: "Basket", version: 1, mode })
    class Basket {
      total = 0
      @Command()
      addAll(prices: Array<number>): void {
        for (const price of prices) rates.once("rate", (each) => (this.total += price * each))
      }
      @Query()
      sum(): number {
        return this.total
      }
    }
    const stage = new Stage("checked", Basket)
    stage.noteChanges()
    stage.call(Basket, "addAll", [1, 2])
    const revived = new Stage("checked", Basket)
    for (const row of stage.takeChanges(1)) revived.actors.restore(row)
    rates.emit("rate", 2)
    // A restored actor would return 0.
    expect(stage.call(Basket, "sum")).toMatchObject({
      reason: "Nondeterminism",
      detail: expect.stringContaining("has changed since its last command"),
    })
    expect(stage.call(Basket, "sum")).toEqual(revived.call(Basket, "sum"))
  })
})
