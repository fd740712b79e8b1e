// A bundle has no such files beside it, so the bundler replaces this module with the texts that it exports.
import { readFileSync } from "node:fs"

export const PAGE_SCRIPT = read("page.js")
export const PAGE_STYLE = read("page.css")

/** The path holds both in src/ and in the compiler's dist/. */
function read(name: string): string {
  return readFileSync(new URL(`../src/browser/${name}`, import.meta.url), "utf8")
}
