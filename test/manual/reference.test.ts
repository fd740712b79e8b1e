import { describe, expect, it } from "vitest"
import { type PublicExport, publicExports } from "../../infra/docs/declarations.ts"
import { manifest } from "../e2e/installation.ts"
import { sources } from "../source.ts"

const exported = publicExports()
const label = ({ entryPoint, name }: PublicExport): string => `${entryPoint}: ${name}`

describe("the public API", () => {
  it("is found completely by the reference generator", async () => {
    const found = new Set(exported.map(label))
    const missed: Array<string> = []
    for (const [subpath, target] of Object.entries(manifest.exports)) {
      if (typeof target === "string") continue
      const module: object = await import(`../../${target["@lockstep/source"]}`)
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
