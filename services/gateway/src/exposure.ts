import { type Api, type ApiClass, type ApiMethod, type DynamicClient, UnknownTarget } from "lockstep/dynamic"
import type { GatewayTarget, TargetOf } from "./options.ts"
import { quote, Refusal } from "./problem.ts"

// A request without a token reaches only what a class has opened to its caller, whatever `authorize` returns. A refusal
// is the same for what is closed and for what does not exist, so that it describes nothing.

/** Rejects with a Refusal unless the target is open to the caller. The route of a run checks its workflow. */
export async function checkOpened(
  client: DynamicClient,
  target: GatewayTarget,
  caller: string,
): Promise<void> {
  switch (target.kind) {
    case "call":
      return checkMethodOpened(client, target, [caller])
    case "events":
      if (admits((await unlessUnknown(client.classOf(target.class)))?.events?.allow, caller)) return
      throw new Refusal(
        "Forbidden",
        `The events of ${quote(target.class)} are not open to requests without a token. To open them, add events: { allow: ["${caller}"] } to @Replicated.`,
      )
    case "keys":
      throw new Refusal(
        "Forbidden",
        "A listing of keys needs a token. Keep the keys that a user may see in an actor, and open a query for them.",
      )
    case "run":
    case "openapi":
      return
  }
}

/** Rejects with a Refusal unless the method is open to one of the callers. */
export async function checkMethodOpened(
  client: DynamicClient,
  target: Pick<TargetOf<"call">, "class" | "method">,
  callers: ReadonlyArray<string>,
): Promise<void> {
  const method = await unlessUnknown(client.methodOf(target.class, target.method))
  if (method === undefined || !callers.some((caller) => isOpened(method, caller)))
    throw new Refusal(
      "Forbidden",
      "No such method is open to this request. Nothing was executed. Without a token, a request needs a method whose allow list names its caller.",
    )
  checkSchemasApply(method)
}

/** Throws a Refusal if a call by name would miss a protection that the class has declared. */
export function checkSchemasApply({ target, uninherited, result, workflow }: ApiMethod): void {
  const returns = workflow?.result ?? result
  if (uninherited !== undefined)
    throw new Refusal(
      "Forbidden",
      `${target} is an override that does not inherit ${uninherited.join(" and ")} from its base method. Nothing was executed. Declare the schemas in its own decorator.`,
    )
  if (returns["x-incomplete"] === true)
    throw new Refusal(
      "Forbidden",
      `The gateway cannot read the returns schema of ${target}, so it could send undeclared fields. Nothing was executed. Write the schema with Zod 4, Valibot or Effect.`,
    )
  if (returns["x-transforms"] === true)
    throw new Refusal(
      "Forbidden",
      `The returns schema of ${target} has a transform, which the gateway cannot run, so it could send what the transform hides. Nothing was executed. Move the transform into the method.`,
    )
}

/** Returns the description without the methods, events and classes that are closed to the caller. */
export function openedApiOf(api: Api, caller: string): Api {
  const opened = (one: ApiClass): ApiClass => ({
    ...one,
    messaging: admits(one.events?.allow, caller),
    methods: one.methods.filter((method) => isOpened(method, caller)),
  })
  return OPENED_APIS.getOrInsertComputed(api, () => new Map()).getOrInsertComputed(caller, () => {
    const classes = api.classes.map(opened).filter((one) => one.messaging || one.methods.length > 0)
    return { groups: api.groups.filter(({ name }) => classes.some(({ group }) => group === name)), classes }
  })
}

const OPENED_APIS = new WeakMap<Api, Map<string, Api>>()

function isOpened({ allow, isForAnyone }: ApiMethod, caller: string): boolean {
  return isForAnyone === true || admits(allow, caller)
}

function admits(allow: ReadonlyArray<string> | "anyone" | undefined, caller: string): boolean {
  return allow === "anyone" || allow?.includes(caller) === true
}

async function unlessUnknown<Found>(search: Promise<Found>): Promise<Found | undefined> {
  try {
    return await search
  } catch (cause) {
    if (cause instanceof UnknownTarget) return undefined
    throw cause
  }
}
