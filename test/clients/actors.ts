import {
  Command,
  HttpRequest,
  Query,
  Replicated,
  stateMachine,
  type Steps,
  Workflow,
  type WorkflowContext,
} from "lockstep"
import { z } from "zod"

const Tree: z.ZodType = z.object({ name: z.string(), children: z.array(z.lazy(() => Tree)) })
const Payment = z.discriminatedUnion("kind", [
  z.object({ kind: z.literal("card"), digits: z.string() }),
  z.object({ kind: z.literal("cash"), cents: z.int() }),
])
const Sum: z.ZodType = z.union([z.number(), z.object({ terms: z.array(z.lazy(() => Sum)) })])
const DAY = new Date("2030-01-31T12:00:00.123Z")

/** Each kind of value: its schema, and then examples. */
export const KINDS: Readonly<Record<string, readonly [z.ZodType, ...Array<unknown>]>> = {
  text: [z.string(), "ada", '"a" +&=,%2F ü😀', "007", "null", ""],
  maybe: [z.string().nullable(), "ada", '"ada"', null],
  choice: [z.union([z.literal("up"), z.literal("down")]), "down"],
  flag: [z.boolean(), true, false],
  whole: [z.int(), 0, Number.MAX_SAFE_INTEGER, Number.MIN_SAFE_INTEGER],
  real: [z.number(), 0.1 + 0.2, 16_777_217, 1.5e21, -5e-324],
  amount: [z.number().nullable(), 8_388_608.04, null],
  big: [z.bigint(), 9_007_199_254_740_993n, -(2n ** 80n)],
  date: [z.date(), DAY],
  bytes: [z.instanceof(Uint8Array), new Uint8Array([251, 255, 0, 1])],
  words: [z.array(z.string()), ["a,b", "", "c"], ["a,b"], ["[a]"], []],
  reals: [z.array(z.number()), [0.1, 16_777_217], [1], []],
  bigs: [z.array(z.bigint()), [1n, 2n ** 64n]],
  pair: [z.tuple([z.string(), z.number()]), ["a", 0.1]],
  order: [
    z.object({
      id: z.bigint(),
      at: z.date(),
      note: z.string().optional(),
      lines: z.array(z.object({ price: z.number() })),
    }),
    { id: 5n, at: DAY, lines: [{ price: 8_388_608.04 }] },
  ],
  record: [z.record(z.string(), z.number()), { a: 0.1, "b c": 2 }],
  set: [z.set(z.string()), new Set(["b", "a"])],
  map: [z.map(z.bigint(), z.date()), new Map([[1n, DAY]])],
  either: [z.union([z.string(), z.number()]), "7", 7],
  payment: [Payment, { kind: "cash", cents: 5 }, { kind: "card", digits: "0042" }],
  tree: [Tree, { name: "a", children: [{ name: "b", children: [] }] }],
  sum: [Sum, { terms: [0.1, { terms: [] }] }],
  json: [z.json(), { a: [1, "b", null, { c: true }] }, "ada"],
  twice: [z.object({ one: z.json(), other: z.json() }), { one: [{ a: 1 }], other: { b: [2] } }],
  unknown: [z.unknown(), "7", [Number.NaN, undefined, { $set: 1 }]],
}

const mode = stateMachine({ faults: 1, faultModel: "crash" })

/** Has one query for each kind, which returns its argument. */
@Replicated({ name: "Echo", version: 1, mode, messaging: true })
export class Echo {
  @Command({ args: [HttpRequest.schema({ body: "json", headers: ["x-signature"] })], returns: z.int() })
  takeJson(request: HttpRequest): number {
    return request.body.length
  }

  @Command({ args: [HttpRequest.schema({ body: "form" })], returns: z.int() })
  takeForm(request: HttpRequest): number {
    return request.form().size
  }

  @Workflow({ args: [HttpRequest.schema({ body: "bytes" })], returns: z.string() })
  *takeBytes(request: HttpRequest, context: WorkflowContext): Steps<string> {
    yield* context.sleep(1)
    return request.text()
  }
}

for (const [kind, [schema]] of Object.entries(KINDS)) {
  const descriptor = { value: (value: unknown) => value }
  Object.defineProperty(Echo.prototype, kind, descriptor)
  Query({ args: [schema], returns: schema })(Echo.prototype, kind, descriptor)
}
