import { parseRunId } from "@lockstep/actor"
import type { FormCall } from "./call-history.ts"
import { linkToRun, type Query } from "./links.ts"
import { NotFound, type Sources } from "./sources.ts"

/** Cancels a run, and returns the address of its page, which shows any failure. */
export async function submitCancel(
  sources: Sources,
  { id = "" }: Query,
  form: URLSearchParams,
): Promise<string> {
  const address = parseRunId(id)
  if (address === undefined) throw new NotFound("The address names no run. Nothing was cancelled.")
  const startMs = Date.now()
  try {
    const callerName = await cancellerOf(sources, {
      type: address.type,
      workflow: form.get("workflow") ?? "",
    })
    await (await sources.client(callerName)).run(id).cancel()
    return linkToRun(id)
  } catch (cause) {
    const outcome: FormCall["outcome"] = { _tag: "Failed", cause }
    const call = { ...address, method: "", traceId: undefined, form, startMs, endMs: Date.now(), outcome }
    return linkToRun(id, { result: sources.history.add(call) })
  }
}

/** Returns a name under which the console may cancel a workflow's runs, or undefined if there is none. */
export async function cancellerOf(
  sources: Sources,
  { type, workflow }: { readonly type: string; readonly workflow: string },
): Promise<string | undefined> {
  const { callerName } = sources
  if (callerName === undefined) return undefined
  const method = (await sources.classOf(type)).methods.find(({ name }) => name === workflow)
  if (method === undefined) return undefined
  return (method.allow?.includes(callerName) ?? true) ? callerName : sources.callerChoicesOf(method)[0]
}
