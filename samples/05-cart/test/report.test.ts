import { expect, it } from "vitest"
import { differences } from "../src/report.ts"

it("lists the items that a wrong cart lost or brought back", () => {
  expect(differences({ tea: 4, candle: 6 }, { tea: 1, candle: 10 })).toEqual([
    "brought back 4 × candle",
    "lost 3 × tea",
  ])
  expect(differences({ tea: 1 }, { tea: 1 })).toEqual([])
})
