import { Schema } from "effect"
import { type ActorContext, Command, Query, Replicated, stateMachine } from "lockstep"
import { z } from "zod"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

/** A value class with methods. The command receives an instance, like the one that the caller passed. */
export class Money extends Schema.Class<Money>("Money")({ cents: Schema.Int, currency: Schema.String }) {
  times(count: number): Money {
    return new Money({ cents: this.cents * count, currency: this.currency })
  }
}

@Replicated({ name: "library/Till", version: 1, mode })
export class Till {
  cents: Record<string, number> = {}

  /** An optional argument before the context, which must then be optional too. */
  @Command({ args: [Schema.toStandardSchemaV1(Money), z.number().int().positive().optional()] })
  sell(price: Money, count?: number, context?: ActorContext): string {
    const { cents, currency } = price.times(count ?? 1)
    this.cents[currency] = (this.cents[currency] ?? 0) + cents
    return `${context?.key}: ${this.cents[currency]} ${currency}`
  }

  @Query({ args: [z.string()], returns: Schema.toStandardSchemaV1(Money) })
  total(currency: string): Money {
    return new Money({ cents: this.cents[currency] ?? 0, currency })
  }
}

export class Point {
  readonly x: number
  readonly y: number

  constructor(at: { readonly x: number; readonly y: number }) {
    this.x = at.x
    this.y = at.y
  }

  distanceTo(other: { readonly x: number; readonly y: number }): number {
    return Math.hypot(this.x - other.x, this.y - other.y)
  }
}

const Place = z.object({ x: z.number(), y: z.number() }).transform((at) => new Point(at))

@Replicated({ name: "library/Courier", version: 1, mode })
export class Courier {
  at = { x: 0, y: 0 }
  travelled = 0

  @Command({ args: [Place] })
  drive(to: Point): number {
    this.travelled += to.distanceTo(this.at)
    this.at = { x: to.x, y: to.y }
    return this.travelled
  }
}

@Replicated({ name: "library/Settings", version: 1, mode })
export class Settings {
  limit = 10
  owner = "nobody"

  get(name: "limit"): number
  get(name: "owner"): string
  @Query({ args: [z.enum(["limit", "owner"])] })
  get(name: "limit" | "owner"): number | string {
    return this[name]
  }

  set(name: "limit", value: number): number
  set(name: "owner", value: string, reason?: string): string
  @Command({ args: [z.enum(["limit", "owner"]), z.union([z.number(), z.string()]), z.string().optional()] })
  set(name: "limit" | "owner", value: number | string, reason?: string): number | string {
    if (name === "limit") return (this.limit = Number(value))
    return (this.owner = reason === undefined ? String(value) : `${value} (${reason})`)
  }
}

interface Stock {
  pieces: number
  shelf: string
  expiresAt: Date | null
}

/** Has generic methods. The client accepts every name, and returns the union of all field types. */
@Replicated({ name: "library/Article", version: 1, mode })
export class Article implements Stock {
  pieces = 0
  shelf = ""
  expiresAt: Date | null = null

  @Command()
  restock<Name extends keyof Stock>(name: Name, value: Stock[Name]): void {
    Object.assign(this, { [name]: value })
  }

  @Query()
  read<Name extends keyof Stock>(name: Name): Stock[Name] {
    return (this as Stock)[name]
  }
}
