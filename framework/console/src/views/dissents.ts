import type { DissentList } from "@lockstep/operator/readers"
import { formatCount } from "@lockstep/operator/text"
import { unreadNotices } from "../comparison.ts"
import { badge, card, code, emptyState, link, live, table, time } from "../components.ts"
import type { View } from "../layout.ts"
import { linkToDissent } from "../links.ts"
import type { Content } from "../markup.ts"
import type { Sources } from "../sources.ts"

/** Lists the disagreements of which the replicas have kept evidence. */
export async function dissentsView(sources: Sources): Promise<View> {
  const lists = await sources.dissents.fresh()
  const cards = lists.filter(({ dissents, unread }) => dissents.length + unread.length > 0).map(cardOf)
  const empty =
    lists.length === 0
      ? emptyState("fork", "No running group votes", [
          "Only the replicas of a ",
          code("stateMachine"),
          " class compare their answers.",
        ])
      : emptyState(
          "fork",
          "No dissents",
          "If replicas answer a call differently, they keep the evidence, and it appears here. The console need not be open at the time.",
        )
  return {
    section: "Dissents",
    title: "Dissents",
    lead: "Calls and checkpoints on which the replicas disagreed.",
    body: live("dissents", cards.length === 0 ? empty : cards),
  }
}

function cardOf({ group, dissents, unread }: DissentList): Content {
  return card(`Group ${group}`, [
    unreadNotices(unread),
    dissents.length > 0 && evidenceTable(group, dissents),
  ])
}

/** Lists recorded dissents, each with a link to its evidence. */
export function evidenceTable(group: string, dissents: DissentList["dissents"]): Content {
  const rows = dissents.map((dissent) => ({
    id: `dissent ${group} ${dissent.partition} ${dissent.seq}`,
    cells: [
      link(linkToDissent(group, dissent), dissent.call === undefined ? "Checkpoint" : code(dissent.call)),
      dissent.isConfirmed === false
        ? badge("unconfirmed", "plain")
        : badge(dissent.kind === "answers" ? "answers" : "state", "bad"),
      `${formatCount(dissent.seq)} of partition ${dissent.partition}`,
      time(dissent.timeMs),
    ],
  }))
  return table(`Dissents of ${group}`, ["Call", "Difference", "Entry", "Time"], rows)
}
