import { pathToFileURL } from "node:url"
import type { Plugin } from "rolldown"

/** Puts the console's script and style sheet into a bundle: the published package, or a release. */
export const inlineConsoleFiles: Plugin = {
  name: "inline-console-files",
  load: {
    filter: { id: /[\\/]framework[\\/]console[\\/](src|dist)[\\/]browser-files\.[jt]s$/ },
    async handler(id) {
      const texts: Readonly<Record<string, string>> = await import(pathToFileURL(id).href)
      return Object.entries(texts)
        .map(([name, text]) => `export const ${name} = ${JSON.stringify(text)}\n`)
        .join("")
    },
  },
}
