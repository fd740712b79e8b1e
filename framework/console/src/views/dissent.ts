import { callerNameOfClientId } from "@lockstep/core"
import type { ActorInspection, DisputedCommand } from "@lockstep/operator/readers"
import { formatCount } from "@lockstep/operator/text"
import { differenceTable, isMajority, unreadNotices } from "../comparison.ts"
import { actorLink, badge, card, code, facts, live, notice, remark, table, time } from "../components.ts"
import type { View } from "../layout.ts"
import type { Query } from "../links.ts"
import { type Content, markup } from "../markup.ts"
import { NotFound, type Sources } from "../sources.ts"
import { jsonTree } from "../value-tree.ts"

/** The divergence inspector: a dissent's commands, each replica's answer, and the fields in which they differ. */
export async function dissentView(sources: Sources, query: Query): Promise<View> {
  const { group = "" } = query
  const at = { partition: Number(query["partition"]), seq: Number(query["entry"]) }
  const isValid = Object.values(at).every((number) => Number.isSafeInteger(number) && number >= 0)
  const dissent = isValid ? await (await sources.inspector(group)).dissent(at) : undefined
  if (dissent === undefined) throw new NotFound("No replica has evidence of a dissent at this entry.")
  const { kind, seq, partition, timeMs, commands, actors, notes } = dissent
  return {
    section: "Dissents",
    title: kind === "answers" ? "Replicas answered differently" : "Replicas' checkpoints differ",
    trail: [["Dissents", "/dissents"]],
    lead: [`Entry ${formatCount(seq)} of partition ${partition} · group ${group} · `, time(timeMs)],
    group,
    body: live("dissent", [
      commands.map(
        (command, i) =>
          markup`<div class="columns even">${card(numbered("Command", i, commands), commandOf(command))}${card(numbered("Answers", i, commands), answersOf(command))}</div>`,
      ),
      actors.map((actor, i) => card(numbered("State", i, actors), stateOf(actor), actorLink(actor))),
      notes.map((note) => notice("plain", note)),
    ]),
  }
}

function commandOf(command: DisputedCommand): Content {
  return facts([
    ["Actor", actorLink(command)],
    ["Method", code(command.method)],
    ["Arguments", jsonTree(command.args)],
    ["Caller", callerNameOfClientId(command.caller) ?? command.caller],
  ])
}

function answersOf({ answers }: DisputedCommand): Content {
  const hasMajority = answers.some((answer) => isMajority(answer, answers))
  const rows = answers.flatMap((answer) => {
    const vote = isMajority(answer, answers)
      ? badge("majority", "good")
      : badge(hasMajority ? "dissent" : "no majority", "bad")
    return answer.replicas.map((replica) => ({ cells: [replica, vote, code(answer.text)] }))
  })
  return table("Answers", ["Replica", "Vote", "Answer"], rows)
}

function stateOf(actor: ActorInspection): Content {
  return [
    remark(actor.summary),
    unreadNotices(actor.replicas),
    actor.differences.length > 0 && differenceTable(actor),
  ]
}

function numbered(title: string, index: number, { length }: ReadonlyArray<unknown>): string {
  return length > 1 ? `${title} ${index + 1}` : title
}
