import { existsSync, globSync, readFileSync } from "node:fs"
import { join, posix } from "node:path"
import { beforeAll, expect, it } from "vitest"
import { run } from "../e2e/installation.ts"
import { root } from "../source.ts"

const site = join(root, ".cache/site")

beforeAll(() => {
  run(join(root, "infra/site"), "npm", "ci", "--prefer-offline")
  run(join(root, "infra/site"), "npm", "run", "build")
}, 600_000)

it("the site has every page of the manual, and all its links lead to a file and a heading", () => {
  const pages = new Map(
    globSync("**/*.html", { cwd: site }).map((page) => [`/${page}`, readFileSync(join(site, page), "utf8")]),
  )
  const expected = globSync("docs/**/*.md", { cwd: root }).map(
    (page) => `/${page.replace("README.md", "index.md").replace(/md$/, "html")}`,
  )
  expect(expected.filter((page) => !pages.has(page))).toEqual([])

  const broken = [...pages].flatMap(([page, html]) =>
    Array.from(html.matchAll(/ (?:href|src)="(?![a-z]+:)([^"#]*)#?([^"]*)"/g))
      .filter(([, path = "", anchor]) => {
        const file =
          path === "" ? page : posix.resolve(posix.dirname(page), path.replace(/\/$/, "/index.html"))
        return anchor === "" ? !existsSync(join(site, file)) : !pages.get(file)?.includes(` id="${anchor}"`)
      })
      .map(([link]) => page + link),
  )
  expect(broken).toEqual([])
})
