import { EXIT_CODES } from "@lockstep/operator/text"
import { describe, expect, it } from "vitest"
import { type Declaration, type PublicExport, publicExports } from "../../infra/docs/declarations.ts"
import { basesOf } from "../../infra/docs/members.ts"
import { referenceEntries, renderReference } from "../../infra/docs/reference.ts"
import { manifest } from "../e2e/installation.ts"
import { Source, sources } from "../source.ts"

const exported = publicExports()
const label = ({ entryPoint, name }: PublicExport): string => `${entryPoint}: ${name}`

describe("the public API", () => {
  it("is found completely by the reference generator", async () => {
    const found = new Set(exported.map(label))
    const missed: Array<string> = []
    for (const [subpath, target] of Object.entries(manifest.exports)) {
      if (typeof target === "string") continue
      const module: object = await import(`../../${target["@lockstep/source"] as string}`) // a file, not more conditions
      const labels = Object.keys(module).map((name) => `lockstep${subpath.slice(1)}: ${name}`)
      missed.push(...labels.filter((name) => !found.has(name)))
    }
    expect(missed).toEqual([])
  })

  it("has an @example for every function", () => {
    const functions = exported.filter(({ declaration }) => declaration.node.type.includes("Function"))
    expect(functions.length).toBeGreaterThan(20)
    const without = functions.filter(({ declaration }) => !/^@example\b[^]*^```ts$/m.test(declaration.doc))
    expect(without.map(label)).toEqual([])
  })

  it("has every export named on a page of the manual", () => {
    const pages = sources().filter(({ path }) => /^docs\/.*\.md$/.test(path))
    const words = new Set(pages.flatMap(({ text }) => text.match(/\w+/g) ?? []))
    expect(exported.filter(({ name }) => !words.has(name)).map(label)).toEqual([])
  })
})

describe("the reference", () => {
  it("is up to date: run `npm run docs` after changing a docstring or a flag", async () => {
    const pages = await renderReference()
    expect(pages.size).toBeGreaterThan(10)
    for (const [path, text] of pages) expect({ path, text: new Source(path).text }).toEqual({ path, text })
  })

  it("has a section for every export", () => {
    const sections = referenceEntries()
    const hasSection = ({ name, declaration }: PublicExport): boolean =>
      sections.some((entry) => entry.name === name && entry.declaration.node === declaration.node)
    expect(exported.filter((each) => !hasSection(each)).map(label)).toEqual([])
  })

  it("describes every option, property, method and event", async () => {
    const pages = [...(await renderReference()).keys()].map((path) => new Source(path))
    expect(pages.flatMap((page) => page.matching(/^\| `.*\| +\|$/))).toEqual([])
  })

  it("gives the effect and the remedy of every error", () => {
    const errors = exported.filter(
      ({ name, declaration }) => name !== "LockstepError" && isError(declaration),
    )
    expect(errors.length).toBeGreaterThan(25)
    const incomplete = errors.filter(
      ({ declaration }) => !/\n\nEffect: [^]+\n\nRemedy: /.test(declaration.doc),
    )
    expect(incomplete.map(label)).toEqual([])
  })

  it("lists every ActorError code that a refusal becomes", () => {
    const { text } = new Source("framework/runtime/src/client/pending-call.ts")
    const cases = /(?:\s+case "\w+":)+(?= \{[^}]+new ActorError)/.exec(text)?.[0] ?? ""
    const codes = cases.match(/(?<=")\w+(?=")/g) ?? []
    expect(codes).toContain("ResultTooLarge")
    const page = new Source("docs/reference/errors.md").text
    expect(codes.filter((code) => !page.includes(`\n| \`${code}\` `))).toEqual([])
  })

  it("lists every exit code of the CLI", () => {
    const listed = new Source("docs/reference/cli.md").text.match(/(?<=^\| )\d+(?= )/gm) ?? []
    expect(listed.map(Number)).toEqual([0, ...Object.values(EXIT_CODES)])
  })
})

function isError(declaration: Declaration): boolean {
  return basesOf(declaration).some((name) => name.endsWith("Error"))
}
