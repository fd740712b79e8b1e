import { existsSync } from "node:fs"
import { delimiter, join } from "node:path"
import axe from "axe-core"
import type { Page } from "playwright-core"

/** The path of Chromium, if it is installed. */
export const BROWSER = (process.env["PATH"] ?? "")
  .split(delimiter)
  .flatMap((path) => ["chromium", "chromium-browser", "google-chrome"].map((name) => join(path, name)))
  .find((file) => existsSync(file))

const LOOKS = [
  ["dark", 360],
  ["light", 1280],
] as const

/**
 * Returns the accessibility violations of the page, on a narrow dark screen and on a wide light one. Saves
 * screenshots too if `CONSOLE_SCREENSHOTS` names a folder.
 */
export async function violationsOf(page: Page, name: string): Promise<ReadonlyArray<string>> {
  const found: Array<string> = []
  const folder = process.env["CONSOLE_SCREENSHOTS"]
  await page.evaluate(axe.source)
  for (const [colorScheme, width] of LOOKS) {
    await page.emulateMedia({ colorScheme })
    await page.setViewportSize({ width, height: 800 })
    // Only contrast and scrolling depend on the look.
    const rules =
      colorScheme === "dark" ? '{ runOnly: ["color-contrast", "scrollable-region-focusable"] }' : "{}"
    const { violations }: axe.AxeResults = await page.evaluate(
      `axe.run({ ...${rules}, resultTypes: ["violations"] }).then(({ violations }) => ({ violations }))`,
    )
    found.push(...violations.map(({ id, nodes }) => `${colorScheme}: ${id} at ${nodes[0]?.html}`))
    if ((await page.evaluate<number>("document.documentElement.scrollWidth")) > width)
      found.push(`wider than ${width} px`)
    if (folder !== undefined)
      await page.screenshot({ path: join(folder, `${name}-${colorScheme}.png`), fullPage: true })
  }
  return found
}
