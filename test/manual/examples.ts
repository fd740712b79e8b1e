import type { Source } from "../source.ts"
import { type CodeBlock, codeBlocksOf } from "./markdown.ts"

/** A module made of one or more code blocks. */
export interface Example {
  /** The page or source file that contains the blocks. */
  readonly origin: string
  /** Name of the module's file, without an extension. */
  readonly name: string
  /** Padded with empty lines, so that its line numbers are those of `origin`. */
  readonly code: string
  /** The expected stdout. Undefined if the example is only compiled. */
  readonly output?: string
}

/** Pages whose `ts` blocks together form one program, which prints the page's `text` blocks. */
const RUNNABLE_PAGE = /^(README\.md|docs\/(guides|operating|concepts)\/)/

/** Returns a page's program, if it has one, and each block that has to compile by itself. */
export function examplesOfPage({ path, lines }: Source): ReadonlyArray<Example> {
  const blocks = codeBlocksOf(lines)
  const fenced = (info: string): ReadonlyArray<CodeBlock> => blocks.filter((block) => block.info === info)
  const program = RUNNABLE_PAGE.test(path) ? fenced("ts") : []
  const separate = [...fenced("ts"), ...fenced("ts compile-only")]
    .filter((block) => !program.includes(block))
    .map((block) => exampleOf(path, [block]))
  if (program.length === 0) return separate
  const output = fenced("text").flatMap((block) => block.lines.map((line) => `${line}\n`))
  return [{ ...exampleOf(path, program), output: output.join("") }, ...separate]
}

/** Returns each `ts` block in a source file's docstrings. */
export function examplesOfDocstrings({ path, lines }: Source): ReadonlyArray<Example> {
  const docstrings = lines.map((line) => /^ *\* ?(.*)$/.exec(line)?.[1] ?? "")
  return codeBlocksOf(docstrings)
    .filter(({ info }) => info === "ts")
    .map((block) => exampleOf(path, [block]))
}

function exampleOf(origin: string, blocks: ReadonlyArray<CodeBlock>): Example {
  const code: Array<string> = []
  for (const { line, lines } of blocks) code.push(...Array<string>(line - 1 - code.length).fill(""), ...lines)
  return { origin, name: `${origin.replaceAll(/\W/g, "-")}-${blocks[0]?.line}`, code: code.join("\n") }
}
