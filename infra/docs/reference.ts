// Fills in the generated parts of the pages in docs/reference/; the text around them is written by hand.
// A generated part follows a marker that names an entry point and the declarations to show:
//
//   <!-- npm run docs: lockstep connect ConnectOptions ConnectOptions/ClientLimits LeaderlessMode(hint) -->
//
// `A/B` is the type `B` that the file of `A` declares or imports, and that the package does not export.
// `A(x,y)` shows only these members, `A(-x)` all but `x`, and `A()` only the docstring. The marker `cli`
// shows the subcommands.
import { globSync, readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { ApiRenderer, type Entry } from "./api.ts"
import { renderSubcommands } from "./cli.ts"
import { publicExports, root } from "./declarations.ts"
import { paragraphs } from "./markdown.ts"

// The formatter would pad every row of a table to the length of its longest description.
const [START, END] = ["<!-- prettier-ignore-start -->", "<!-- prettier-ignore-end -->"]
const PART = new RegExp(`^(<!-- npm run docs: (.+) -->)$(?:\\s+${START}[^]*?${END})?`, "gm")

const exported = publicExports()

/** Returns the sections that the markers of all pages ask for. */
export function referenceEntries(): ReadonlyArray<Entry> {
  return [...readPages()].flatMap(([page, text]) =>
    [...text.matchAll(PART)].flatMap(([, , marker = ""]) => entriesOf(page, marker)),
  )
}

/** Returns the up-to-date text of each page that has generated parts, by path. */
export async function renderReference(): Promise<ReadonlyMap<string, string>> {
  const entries = referenceEntries()
  const subcommands = await renderSubcommands()
  const pages = [...readPages()].map(([page, text]) => {
    const renderer = new ApiRenderer(page, entries)
    const render = (marker: string): string =>
      paragraphs(
        entriesOf(page, marker)
          .flatMap(({ name }) => entries.filter((entry) => entry.page === page && entry.name === name))
          .map((entry) => renderer.section(entry)),
      )
    const filled = text.replaceAll(PART, (_, comment: string, marker: string) =>
      paragraphs([`${comment}\n${START}`, marker === "cli" ? subcommands : render(marker), END]),
    )
    return [page, filled] as const
  })
  return new Map(pages)
}

/** Rewrites the generated parts of the pages. */
export async function writeReference(): Promise<void> {
  for (const [page, text] of await renderReference()) writeFileSync(join(root, page), text)
}

function readPages(): ReadonlyMap<string, string> {
  const pages = globSync("docs/reference/*.md", { cwd: root })
    .toSorted()
    .map((page) => [page, readFileSync(join(root, page), "utf8")] as const)
  return new Map(pages.filter(([, text]) => text.search(PART) >= 0))
}

function entriesOf(page: string, marker: string): ReadonlyArray<Entry> {
  const [entryPoint, ...items] = marker.split(" ")
  return items.map((item) => {
    const [path = "", members] = item.split(/[()]/)
    const [first, ...rest] = path.split("/")
    let declaration = exported.find(
      (each) => each.entryPoint === entryPoint && each.name === first,
    )?.declaration
    for (const name of rest) declaration = declaration?.module.resolve(name)
    if (declaration === undefined) throw new Error(`${page}: ${entryPoint} has no ${path}`)
    const only = members?.split(",").filter((member) => member !== "")
    return { page, name: rest.at(-1) ?? path, declaration, isExported: rest.length === 0, only }
  })
}
