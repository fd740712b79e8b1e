import type { Source } from "../source.ts"

/** A fenced code block. */
export interface CodeBlock {
  /** The text after the opening fence, such as "ts compile-only". */
  readonly info: string
  /** Line number of the block's first line of code, counted from 1. */
  readonly line: number
  readonly lines: ReadonlyArray<string>
}

export interface Link {
  readonly target: string
  readonly line: number
}

/** Whether a file is a page of the manual, as opposed to the README of a sample or tool. */
export function isManualPage({ path }: Source): boolean {
  return /^(README|CONTRIBUTING|docs\/.*)\.md$/.test(path)
}

export function codeBlocksOf(lines: ReadonlyArray<string>): ReadonlyArray<CodeBlock> {
  const blocks: Array<CodeBlock> = []
  for (let start = 0; start < lines.length; start++) {
    const [, indent = "", fence, info = ""] = /^( *)(`{3,})([^`]*)$/.exec(lines[start] ?? "") ?? []
    if (fence === undefined) continue
    let end = start + 1
    while (end < lines.length && lines[end]?.trim() !== fence) end++
    const code = lines.slice(start + 1, end).map((line) => line.slice(indent.length))
    blocks.push({ info: info.trim(), line: start + 2, lines: code })
    start = end
  }
  return blocks
}

/** Returns the page's lines, with those of code blocks blanked. */
export function proseOf({ lines }: Source): ReadonlyArray<string> {
  const prose = [...lines]
  for (const block of codeBlocksOf(lines)) prose.fill("", block.line - 2, block.line + block.lines.length)
  return prose
}

/** Returns the page's links and images, except those with a scheme such as `https:`. */
export function relativeLinksOf(page: Source): ReadonlyArray<Link> {
  const link = /\]\(([^)\s]+)(?: "[^"]*")?\)|^\[[^\]^]+\]: (\S+)|\b(?:href|src)="([^"]+)"/g
  return proseOf(page).flatMap((text, index) =>
    [...text.replaceAll(/(`+).*?\1/g, "code").matchAll(link)]
      .map(([, inline, defined, html]) => ({ target: inline ?? defined ?? html ?? "", line: index + 1 }))
      .filter(({ target }) => !/^[a-z]+:/.test(target)),
  )
}

/** Returns the anchors that GitHub gives the page's headings, and those of explicit `<a id>` tags. */
export function anchorsOf(page: Source): ReadonlySet<string> {
  const anchors = new Set<string>()
  for (const line of proseOf(page)) {
    for (const [, id = ""] of line.matchAll(/<a (?:id|name)="([^"]+)"/g)) anchors.add(id)
    const heading = /^#+ (.+)$/.exec(line)?.[1]
    if (heading === undefined) continue
    const slug = heading
      .replaceAll(/\]\([^)]*\)/g, "")
      .toLowerCase()
      .replaceAll(/[^\p{L}\p{N} _-]/gu, "")
      .replaceAll(" ", "-")
    let anchor = slug
    for (let repeat = 1; anchors.has(anchor); repeat++) anchor = `${slug}-${repeat}`
    anchors.add(anchor)
  }
  return anchors
}
