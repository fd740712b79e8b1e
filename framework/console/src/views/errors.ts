import type { RecentError } from "@lockstep/operator/readers"
import { formatCountOf } from "@lockstep/operator/text"
import {
  actorLink,
  badge,
  card,
  code,
  emptyState,
  facts,
  idOf,
  link,
  live,
  notice,
  quiet,
  stackTrace,
  time,
} from "../components.ts"
import type { View } from "../layout.ts"
import { linkToTrace } from "../links.ts"
import { type Content, markup } from "../markup.ts"
import type { Sources } from "../sources.ts"

/** Lists the unexpected exceptions with their stacks. Equal exceptions of one method share an entry. */
export async function errorsView(sources: Sources): Promise<View> {
  const { errors, hasTraces, notes } = await sources.activity.fresh()
  const alike = [
    ...Map.groupBy(errors, ({ type, method, stack }) => JSON.stringify([type, method, stack])).values(),
  ]
  const entries = alike.map((same, index) => entryOf(same, { hasTraces, isOpen: index === 0 }))
  const empty = emptyState("warning", "No errors", [
    "An exception in a method appears here with its stack. An ",
    code("ActorError"),
    " is an expected result, and appears under ",
    link("/calls?outcome=threw", "Calls"),
    ".",
  ])
  return {
    section: "Errors",
    title: "Errors",
    lead: "Unexpected exceptions in your methods, newest first.",
    body: live("errors", [
      notes.map((note) => notice("plain", note)),
      errors.length === 0 ? empty : card("Recent errors", entries, formatCountOf(errors.length, "error")),
    ]),
  }
}

function entryOf(
  same: ReadonlyArray<RecentError>,
  show: { readonly hasTraces: boolean; readonly isOpen: boolean },
): Content {
  const [latest, first] = [same[0], same.at(-1)]
  if (latest === undefined || first === undefined) return undefined
  const { type, method, stack, timeMs, caller, replicas, traceId } = latest
  const details = facts([
    [same.length > 1 ? "Latest actor" : "Actor", actorLink(latest)],
    ["Caller", caller],
    ["Replicas", replicas.join(", ")],
    ["Trace", show.hasTraces && traceId !== undefined && link(linkToTrace(traceId), "Open trace →")],
  ])
  return markup`<details id="${idOf(`error ${first.id}`)}" class="entry"${show.isOpen && " open"}><summary><strong>${stack.split("\n", 1)[0]?.slice(0, 200)}</strong> ${same.length > 1 && badge(`${same.length} times`, "bad")} ${quiet([`${type}.${method} · `, time(timeMs)])}</summary>${details}<div class="padded">${stackTrace(stack)}</div></details>`
}
