import { execFile } from "node:child_process"
import { join } from "node:path"
import { promisify } from "node:util"
import { beforeAll, describe, expect, it } from "vitest"
import { root } from "../source.ts"

type Results = Readonly<Record<"libraries" | "inside" | "outside" | "ambiguous", Record<string, unknown>>>

async function machine(zone: string, locale: string, firstUseMs: number): Promise<Results> {
  const hooks = join(root, "infra/scripts/ts-hooks.mjs")
  const program = [join(import.meta.dirname, "machine.mjs"), String(firstUseMs)]
  const { stdout } = await promisify(execFile)(
    process.execPath,
    ["--conditions=@lockstep/source", `--import=${hooks}`, ...program],
    { env: { ...process.env, TZ: zone, LC_ALL: `${locale}.UTF-8` } },
  )
  return JSON.parse(stdout)
}

let standard: Results
let foreign: Results
beforeAll(async () => {
  standard = await machine("UTC", "en_US", Date.UTC(2030, 0))
  foreign = await machine("America/Denver", "tr_TR", Date.UTC(2030, 6)) // as if restarted in summer
})

describe("on a machine with another time zone and locale", () => {
  it("Date and Intl behave in a command as they do on a machine in UTC and en-US", () => {
    expect(standard.inside).toEqual(standard.outside)
    expect(foreign.inside).toEqual(standard.outside)
  })

  it("code outside commands keeps the machine's settings, even with a formatter that a command has cached", () => {
    const own = [expect.any(String), expect.objectContaining({ locale: "tr-TR", timeZone: "America/Denver" })]
    expect(foreign.outside["formats"]).toEqual([own, expect.anything(), own])
    expect(foreign.outside["fields"]).toContain("1999-01-01T07:00:00.000Z")
  })

  it("Luxon, date-fns, Day.js, cron-parser and croner give the same results", () => {
    expect(foreign.libraries).toEqual(standard.libraries)
    expect(foreign.libraries).toEqual({
      luxon: "2031-02-28T23:30:00.000+01:00",
      luxonNow: "January 31, 2031 at 10:30 PM UTC",
      dateFns: "2031-02-28 22:30 +00:00",
      dayjs: "2031-02-28T22:30:00+00:00",
      cronParser: "2031-02-03T08:00:00.000Z",
      croner: "2031-02-03T08:00:00.000Z",
      cronerLocal: "2031-02-03T09:00:00.000Z",
    })
  })
})

it("Luxon's guess for an ambiguous hour depends on its first use, but the manual's remedies do not", () => {
  const [earliest, latest] = ["2031-10-26T02:30:00.000+02:00", "2031-10-26T02:30:00.000+01:00"]
  expect(standard.ambiguous).toEqual({ guessed: latest, fromText: latest, earliest })
  expect(foreign.ambiguous).toEqual({ guessed: earliest, fromText: latest, earliest })
})
