import { codeBlocksOf, proseOf } from "../manual/markdown.ts"
import { Source } from "../source.ts"

/**
 * Returns the code blocks of one section of an operating guide, such as `blocksOf("backup", "Restore")`. A
 * section ends at the next heading of any level. Throws if it has no block in `language`.
 */
export function blocksOf(page: string, heading: string, language = "sh"): ReadonlyArray<string> {
  const source = new Source(`docs/operating/${page}.md`)
  const headings = proseOf(source).map((line) => /^#+ (.+)$/.exec(line)?.[1])
  const start = headings.indexOf(heading)
  const end = headings.findIndex((text, index) => index > start && text !== undefined)
  const blocks = codeBlocksOf(source.lines)
    .filter(({ info, line }) => info === language && line > start && (end < 0 || line <= end))
    .map(({ lines }) => lines.join("\n"))
  if (start < 0 || blocks.length === 0)
    throw new Error(`${source.path} has no ${language} block under the heading "${heading}".`)
  return blocks
}
