import type { Activity, RecentError } from "@lockstep/operator/readers"
import { errorMessageOf } from "@lockstep/operator/text"
import { ActorError } from "lockstep"
import type { ApiClass, ApiMethod } from "lockstep/dynamic"
import type { FormCall } from "../call-history.ts"
import {
  badge,
  card,
  code,
  emptyState,
  facts,
  formatDuration,
  idOf,
  link,
  live,
  notice,
  quiet,
  remark,
  stackTrace,
} from "../components.ts"
import { fieldsOf } from "../fields.ts"
import { linkTo, linkToActor, linkToRun, linkToTrace, type Query } from "../links.ts"
import { type Content, type Markup, markup } from "../markup.ts"
import type { Sources } from "../sources.ts"
import { valueTree } from "../value-tree.ts"

interface PanelOptions {
  readonly described: ApiClass
  readonly key: string
  readonly query: Query
  readonly activity: Activity | undefined
}

const EFFECTS: Readonly<Record<string, string>> = {
  no: "The call changed nothing.",
  yes: "The call took effect.",
  unknown: "The call may have taken effect.",
}

/** Returns the form that calls an actor, with the result of the call that `?result=` names. */
export function callPanel(sources: Sources, { described, key, query, activity }: PanelOptions): Markup {
  const { name: type, methods } = described
  if (sources.callerName === undefined)
    return card(
      "Call",
      emptyState("lock", "This console is read-only", [
        "To run commands and queries as one of the manifest's callers, start it with ",
        code("--page-caller NAME"),
        ".",
      ]),
    )
  const call = sources.history.get(query["result"], { type, key })
  const method = methods.find(({ name }) => name === (call?.method ?? query["method"])) ?? methods[0]
  if (method === undefined) return card("Call", remark("The class has no commands or queries."))
  const tabs = methods.map(
    ({ name }) =>
      markup`<a href="${linkToActor({ type, key }, { method: name })}#${idOf("Call")}-card" aria-current="${String(name === method.name)}">${name}</a>`,
  )
  const typed = call?.method === method.name ? call.form : undefined
  const options = method.kind === "command" && optionsOf(typed)
  const form = markup`<nav class="tabs padded" aria-label="Methods">${tabs}</nav>
    <form class="call" method="post" action="${linkTo("/call", { class: type, key, method: method.name })}">
      ${fieldsOf(method, typed)}${options}${controlsOf(sources, method, typed)}
    </form>`
  const isForgotten = call === undefined && query["result"] !== undefined
  return markup`<div class="stack">${card("Call", form)}${call && live("result", resultOf(sources, { call, method, activity }))}${isForgotten && notice("plain", "The console no longer has the result of that call.")}</div>`
}

function optionsOf(form: URLSearchParams | undefined): Markup {
  const key = form?.get("idempotency-key") ?? ""
  return markup`<details${key !== "" && " open"}><summary>Options</summary><label for="idempotency-key">Idempotency key ${quiet("optional")}</label><input id="idempotency-key" name="idempotency-key" value="${key}" autocomplete="off"></details>`
}

function controlsOf(sources: Sources, method: ApiMethod, form: URLSearchParams | undefined): Content {
  const [{ name, kind, workflow }, choices] = [method, sources.callerChoicesOf(method)]
  const mayChoose = choices.length > 0
  const callers = choices.map(
    (one) => markup`<option${one === form?.get("caller") && " selected"}>${one}</option>`,
  )
  return [
    mayChoose &&
      markup`<div><label for="caller">Call as</label><select id="caller" name="caller">${callers}</select></div>`,
    markup`<div class="submit"><button class="primary">${workflow ? "Start" : "Call"} ${name}</button><small>A ${workflow ? "workflow" : kind}${!mayChoose && `, as ${sources.callerName}`}</small></div>`,
  ]
}

interface ShownCall {
  readonly call: FormCall
  readonly method: ApiMethod
  readonly activity: Activity | undefined
}

function resultOf(sources: Sources, { call, method, activity }: ShownCall): Markup {
  const { outcome, startMs, endMs, traceId } = call
  const aside = [
    outcome._tag === "Returned"
      ? badge(method.workflow ? "started" : "returned", "good")
      : badge(outcome.cause instanceof ActorError ? "threw" : "failed", "bad"),
    endMs > startMs && quiet(formatDuration(endMs - startMs)),
    traceId !== undefined &&
      sources.trace(traceId) !== undefined &&
      link(linkToTrace(traceId), "Open trace →"),
  ]
  if (outcome._tag === "Returned" && method.workflow && typeof outcome.result === "string")
    return card(
      "Result",
      remark(["The run has started. ", link(linkToRun(outcome.result), "Open run →")]),
      aside,
    )
  if (outcome._tag === "Returned")
    return card("Result", markup`<div class="padded">${valueTree(outcome.result)}</div>`, aside)
  const stack = activity?.errors.find((error) => isErrorOf(error, call))?.stack
  return card(
    "Result",
    [errorOf(outcome.cause), stack !== undefined && markup`<div class="padded">${stackTrace(stack)}</div>`],
    aside,
  )
}

/** Without a trace, the replicas' record of an exception is recognised by its actor, method and time. */
function isErrorOf({ type, key, method, timeMs, traceId }: RecentError, call: FormCall): boolean {
  if (call.traceId !== undefined && traceId !== undefined) return traceId === call.traceId
  const isAlike = type === call.type && key === call.key && method === call.method
  return isAlike && timeMs >= call.startMs && timeMs <= call.endMs
}

function errorOf(cause: unknown): Content {
  const field = (name: string): unknown => (cause instanceof Error ? Reflect.get(cause, name) : undefined)
  const [name, data] = [field("code") ?? field("name"), field("data")]
  return [
    notice("bad", errorMessageOf(cause)),
    facts([
      ["Error", typeof name === "string" && code(name)],
      ["Data", data !== undefined && valueTree(data)],
      ["Effect", EFFECTS[String(field("tookEffect"))]],
    ]),
  ]
}
