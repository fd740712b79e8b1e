import type { ActorDefinition, ActorMethod } from "@lockstep/actor"

/** A call for the banner's `curl` command. */
export interface ExampleCall {
  readonly type: string
  readonly method: string
  readonly kind: "command" | "query"
  readonly args: ReadonlyArray<number | boolean>
}

/** Returns a call that any caller may make, and whose arguments are easy to guess. Prefers a query. */
export function exampleCallOf(definitions: ReadonlyArray<ActorDefinition>): ExampleCall | undefined {
  const calls = definitions.flatMap(({ type, members }) =>
    [...members.values()].flatMap((member) => {
      const args = member.allow === undefined ? exampleArgumentsOf(member) : undefined
      return args === undefined ? [] : { type, method: member.name, kind: member.kind, args }
    }),
  )
  return calls.find(({ kind, args }) => kind === "query" && args.length === 0) ?? calls[0]
}

function exampleArgumentsOf(member: ActorMethod): ExampleCall["args"] | undefined {
  const count = member.args?.length ?? member.parameters - (member.lastParameter === "context" ? 1 : 0)
  const args = Array.from({ length: count }, (_, i) =>
    [1, true].find((value) => {
      const result = member.args?.[i]?.["~standard"].validate(value)
      if (result === undefined) return member.hints[i] === typeof value
      return !(result instanceof Promise) && result.issues === undefined
    }),
  )
  return args.every((value) => value !== undefined) ? args : undefined
}
