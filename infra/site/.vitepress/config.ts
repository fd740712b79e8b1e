// The manual as a site with search: `npm run docs:site`. The pages are the repository's own Markdown files, and the
// sidebar is the manual's index.
import { cpSync, readFileSync } from "node:fs"
import { dirname, join, relative, resolve } from "node:path"
import { type DefaultTheme, defineConfig, type MarkdownRenderer } from "vitepress"

const site = resolve(import.meta.dirname, "..")
const root = resolve(site, "../..")
/** The files that pages link to and that are no pages, such as a server's configuration. */
const linkedFiles = new Set<string>()
/** The theme's column would cut off the examples, whose lines have up to 110 characters. */
const WIDE_CODE = `html:root { --vp-layout-max-width: min(100vw, 1640px) }
  .vp-doc pre { --vp-code-font-size: 0.8125em }
  #app .VPDoc.has-aside .content-container { max-width: 920px }`

export default defineConfig({
  title: "Lockstep",
  description: "Replicated actors for TypeScript services",
  srcDir: root,
  srcExclude: ["{framework,samples,services,test}/**", "infra/!(grafana)/**", "!(README|CHANGELOG).md"],
  outDir: join(root, ".cache/site"),
  cacheDir: join(root, ".cache/site-build"),
  head: [["style", {}, WIDE_CODE]],
  rewrites: (page) => page.replace(/README\.md$/, "index.md"),
  markdown: { anchor: { slugify }, languageAlias: { haproxy: "ini" }, config: rewriteLinks },
  themeConfig: {
    nav: [
      { text: "Tutorial", link: "/docs/guides/tutorial" },
      { text: "All pages", link: "/docs/" },
      { text: "Troubleshooting", link: "/docs/operating/troubleshooting" },
    ],
    sidebar: sidebarOf(readFileSync(join(root, "docs/README.md"), "utf8")),
    outline: [2, 3],
    search: {
      provider: "local",
      options: {
        miniSearch: {
          searchOptions: {
            combineWith: "AND",
            boostDocument: (page: string) => (/\/(reference|internals)\//.test(page) ? 1 : 3),
          },
        },
      },
    },
  },
  vite: {
    build: { chunkSizeWarningLimit: 4000 },
    plugins: [
      {
        // The pages lie outside this package, so they cannot resolve its Vue by themselves.
        name: "vue-of-the-site",
        enforce: "pre",
        resolveId(id, _, options) {
          if (!/^vue(\/|$)/.test(id)) return undefined
          return options.ssr === true ? { id, external: true } : this.resolve(id, join(site, "package.json"))
        },
      },
    ],
  },
  buildEnd({ outDir }) {
    for (const file of linkedFiles) cpSync(join(root, file), join(outDir, `${file}.txt`))
  },
})

/** Returns one section for each heading of the index, with the links below that heading. */
function sidebarOf(index: string): Array<DefaultTheme.SidebarItem> {
  const [, ...sections] = index.split(/^## /m)
  return sections.map((section, position) => ({
    text: section.slice(0, section.indexOf("\n")),
    collapsed: position > 1,
    items: Array.from(section.matchAll(/^- \[(.+?)\]\((.+?)(?:README)?\.md\)/gm), ([, text, page]) => ({
      text,
      link: `/docs/${page}`,
    })),
  }))
}

/** Returns the anchor that GitHub gives a heading, because the links in the pages use those. */
function slugify(heading: string): string {
  return heading
    .toLowerCase()
    .replaceAll(/[^\p{L}\p{N} _-]/gu, "")
    .replaceAll(" ", "-")
}

/** Points links to a README at its folder's index, and links to other files at a copy in plain text. */
function rewriteLinks(markdown: MarkdownRenderer): void {
  const render = markdown.renderer.rules["link_open"]
  markdown.renderer.rules["link_open"] = (tokens, index, options, page, renderer) => {
    const link = tokens[index]
    const href = link.attrGet("href") ?? ""
    if (/^([a-z]+:|#)|\.md(#|$)/.test(href)) {
      link.attrSet("href", href.replace("README.md", "index.md"))
      return (render ?? renderer.renderToken)(tokens, index, options, page, renderer)
    }
    linkedFiles.add(relative(root, resolve(dirname(page.path), href)))
    link.attrSet("href", `${href}.txt`)
    link.attrSet("target", "_self")
    return renderer.renderToken(tokens, index, options)
  }
}
