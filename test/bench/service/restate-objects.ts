import { type Context, restate, serve } from "../peers/restate-sdk.ts"
import { Customer, QUERIES, UserRecord } from "./classes.ts"

// The same classes as virtual objects of Restate. Queries are shared handlers, so they take no lock.
await serve([UserRecord, Customer].map(objectOf))

function objectOf(type: new () => object): object {
  const names = Object.getOwnPropertyNames(type.prototype).filter((name) => name !== "constructor")
  const handlers = names.map((name) => {
    const handler = async (context: Context, args: ReadonlyArray<unknown>): Promise<unknown> => {
      const state = (await context.get<object>("state")) ?? new type()
      const result: unknown = type.prototype[name].call(state, ...args, senderOf(context))
      if (!QUERIES.has(name)) context.set("state", state)
      return result ?? null
    }
    return [name, QUERIES.has(name) ? restate.handlers.object.shared(handler) : handler]
  })
  return restate.object({ name: type.name, handlers: Object.fromEntries(handlers) })
}

/** Restate has no transaction over two objects, and calls between them could deadlock. So a call becomes a message. */
function senderOf(context: Context): object {
  const call = { service: "Customer", method: "depositChecking", inputSerde: restate.serde.json }
  return {
    call: (_: unknown, key: string) => ({
      depositChecking: (cents: number) => context.genericSend({ ...call, key, parameter: [cents] }),
    }),
  }
}
