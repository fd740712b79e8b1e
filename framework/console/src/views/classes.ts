import { formatCountOf } from "@lockstep/operator/text"
import type { ApiClass, ApiGroup } from "lockstep/dynamic"
import { badge, card, code, link, live, notice, remark, table } from "../components.ts"
import type { View } from "../layout.ts"
import { linkTo, linkToClass } from "../links.ts"
import type { Content, Markup } from "../markup.ts"
import type { Sources } from "../sources.ts"

/** Lists the groups, each with its classes. */
export async function classesView(sources: Sources): Promise<View> {
  const { groups, classes } = await sources.api()
  const cards = groups.map((group) =>
    cardOf(
      group,
      classes.filter((one) => one.group === group.name),
    ),
  )
  return {
    section: "Actors",
    title: "Actors",
    lead: "Choose a class to find its actors.",
    body: live("classes", cards),
  }
}

function cardOf({ name, partitions, replicas, problem }: ApiGroup, classes: ReadonlyArray<ApiClass>): Markup {
  const rows = classes.map((one) => ({
    id: `class ${one.name}`,
    cells: [
      [link(linkToClass(one.name), one.name), one.messaging && [" ", badge("messaging", "plain")]],
      one.version,
      methodsOf(one, "command"),
      methodsOf(one, "query"),
    ],
  }))
  const size = `${formatCountOf(replicas.length, "replica")}, ${formatCountOf(partitions, "partition")}`
  const content =
    rows.length > 0
      ? table(`Classes of ${name}`, ["Class", "Version", "Commands", "Queries"], rows)
      : problem === undefined && remark("This group hosts no class.")
  return card(
    `Group ${name}`,
    [problem !== undefined && notice("warn", `The classes are unknown: ${problem}`), content],
    [classes[0] && badge(classes[0].mode.kind, "accent"), link(linkTo("/", { group: name }), size)],
  )
}

function methodsOf({ methods }: ApiClass, kind: "command" | "query"): Content {
  const names = methods.filter((method) => method.kind === kind).map(({ name }) => name)
  return names.length === 0 ? "–" : code(names.join(", "))
}
