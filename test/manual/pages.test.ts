// Checks the links, cited paths, commits and code fences of every Markdown file. To check one page:
//   npx vitest run test/manual/pages.test.ts -t docs/guides/effect.md
import { existsSync } from "node:fs"
import { join, matchesGlob, posix } from "node:path"
import { describe, expect, it } from "vitest"
import { manifest } from "../e2e/installation.ts"
import { filePaths, root, Source, sources } from "../source.ts"
import { examplesOfPage } from "./examples.ts"
import { anchorsOf, codeBlocksOf, isManualPage, type Link, proseOf, relativeLinksOf } from "./markdown.ts"

const all = sources()
const pages = new Map(all.filter(({ path }) => path.endsWith(".md")).map((page) => [page.path, page]))
/** Every file and folder of the repository. */
const paths = [...new Set(filePaths().flatMap(withAncestors))]
/** Every file and folder of the published package. npm always adds the first three files. */
const shipped = new Set(
  filePaths()
    .filter((path) =>
      ["README.md", "LICENSE", "package.json", ...manifest.files].some(
        (pattern) => matchesGlob(path, pattern) || matchesGlob(path, `${pattern}/**`),
      ),
    )
    .flatMap(withAncestors),
)

describe.each([...pages])("%s", (_, page) => {
  it("links only to files and headings that exist", () => {
    expect(linksWhere(page, (target) => !exists(target))).toEqual([])
  })

  it("cites only source paths that exist", () => {
    expect(missingPathsIn(page, proseOf(page))).toEqual([])
  })
})

describe.each([...pages].filter(([path]) => shipped.has(path)))("%s", (_, page) => {
  it("links only to files that the package ships", () => {
    expect(linksWhere(page, (target) => !shipped.has(target.replace(/\/?(#.*)?$/, "")))).toEqual([])
  })
})

describe.each([...pages].filter(([, page]) => isManualPage(page)))("%s", (path, page) => {
  it("has no TypeScript block that the test of the examples would miss", () => {
    const known = new Set([
      "ts",
      "ts compile-only",
      ...(path.startsWith("docs/reference/") ? ["ts signature"] : []),
      ...(path === "docs/guides/tutorial.md" ? ["ts file"] : []),
    ])
    const missed = codeBlocksOf(page.lines).filter(
      ({ info }) => /^([mc]?tsx?|typescript)\b/i.test(info) && !known.has(info),
    )
    expect(missed.map(({ line, info }) => `${path}:${line - 1} ${info}`)).toEqual([])
  })
})

it("the index lists every page, so the site's sidebar does too", () => {
  const index = new Source("docs/README.md")
  const listed = new Set(relativeLinksOf(index).map((link) => resolve(index, link)))
  const isListable = (path: string): boolean => /^docs\/.+\//.test(path) && !/decisions\/\d/.test(path)
  expect([...pages.keys()].filter((path) => isListable(path) && !listed.has(path))).toEqual([])
})

it("messages name only headings that their page has", () => {
  const cited =
    /(?<page>docs\/[\w/-]+\.md), "(?<heading>[^"]+)"|"(?<before>[^"]+)" in (?<after>docs\/[\w/-]+\.md)/g
  const found = all
    .filter(({ path }) => /^(framework|services)\/[^/]+\/src\//.test(path))
    .flatMap(({ text }) => Array.from(text.matchAll(cited), ({ groups = {} }) => groups))
    .map(({ page, heading, before, after }) => ({ page: page ?? after ?? "", heading: heading ?? before }))
  expect(found.length).toBeGreaterThan(3)
  expect(found.filter(({ page, heading }) => !pages.get(page)?.text.includes(`# ${heading}\n`))).toEqual([])
})

it("only the page of stored formats names commits, and it calls each by its version", () => {
  const formats = "docs/internals/formats.md"
  // A digit and a letter, so that neither a number nor a word such as "defaced" counts.
  const commit = /(?<![\w-])(?=[a-f]*\d)(?=\d*[a-f])[\da-f]{7,12}(?![\w-])|\b[\da-f]{40}\b/g
  const commitsIn = (page: Source, lines: ReadonlyArray<string>): ReadonlyArray<string> =>
    lines.flatMap((line, index) => (line.match(commit) ?? []).map((id) => `${page.path}:${index + 1} ${id}`))
  const others = [...pages.values()].filter((page) => isManualPage(page) && page.path !== formats)
  expect(others.flatMap((page) => commitsIn(page, proseOf(page)))).toEqual([])

  const page = new Source(formats)
  const unversioned = page.lines.map((line) => line.replaceAll(/\d+\.\d+\.\d+ \(`\w+`\)/g, ""))
  expect(commitsIn(page, unversioned)).toEqual([])
  for (const version of ["0.0.1 (`8afef99`)", "0.0.2 (`f919c28`)", "0.1.0 (`6819d252`)"])
    expect(page.text).toContain(version)
})

it("messages, comments and configuration files cite only paths that exist", () => {
  const files = all.filter(({ path }) =>
    /^((framework|services)\/[^/]+\/src|infra)\/.*(?<!\.md|\/go\.\w+)$/.test(path),
  )
  expect(files.flatMap((file) => missingPathsIn(file, file.lines))).toEqual([])
})

it("the program in docs/guides/effect.md uses a configured layer and a test layer", () => {
  const [program] = examplesOfPage(new Source("docs/guides/effect.md"))
  expect(program?.output).toBeDefined()
  expect(program?.code).toContain("Lockstep.layerConfig(")
  expect(program?.code).toContain("Lockstep.layerTest(")
})

function linksWhere(page: Source, isWrong: (target: string) => boolean): ReadonlyArray<string> {
  return relativeLinksOf(page)
    .filter((link) => isWrong(resolve(page, link)))
    .map(({ line, target }) => `${page.path}:${line} ${target}`)
}

function withAncestors(path: string): ReadonlyArray<string> {
  return path.split("/").map((_, index, segments) => segments.slice(0, index + 1).join("/"))
}

/** Returns a link's target relative to the repository's root, with its anchor. */
function resolve(page: Source, { target }: Link): string {
  return target.startsWith("#") ? page.path + target : posix.join(posix.dirname(page.path), decodeURI(target))
}

function exists(target: string): boolean {
  const [path = "", anchor] = target.split("#")
  const page = pages.get(path)
  if (page !== undefined && anchor !== undefined) return anchorsOf(page).has(anchor)
  return !path.startsWith("..") && existsSync(join(root, path))
}

/**
 * Lists the cited paths that do not exist. A citation starts at a top-level folder (`docs/…`) or at a
 * workspace (`core/src/…`), and may contain `*`. In docs/internals/, every file name in backticks is a
 * citation too.
 */
function missingPathsIn(file: Source, lines: ReadonlyArray<string>): ReadonlyArray<string> {
  const rooted =
    /(?<![\w./@-])(?:docs|framework|infra|samples|services|test|[a-z]+\/(?:src|test))\/[\w./*-]*[\w*](?:#[\w-]+)?(?![\w./*-]*[<{$…])/g
  const bare = /(?<=`)\w[\w./*-]*\.(?:ts|mjs)(?=`)/g
  const patterns = file.path.startsWith("docs/internals/") ? [rooted, bare] : [rooted]
  return lines.flatMap((line, index) =>
    [...new Set(patterns.flatMap((pattern) => line.match(pattern) ?? []))]
      .filter((cited) => !isInRepository(cited.replace(/\/dist\/(.+)\.js$/, "/src/$1.ts")))
      .map((cited) => `${file.path}:${index + 1} ${cited}`),
  )
}

function isInRepository(cited: string): boolean {
  if (cited.includes("*")) return paths.some((path) => matchesGlob(path, `**/${cited}`))
  return exists(cited) || paths.some((path) => path.endsWith(`/${cited}`))
}
