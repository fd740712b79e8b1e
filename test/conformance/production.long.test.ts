import { describe } from "vitest"
import { keepsGuarantees } from "./contract.ts"
import { FOUR_MODES } from "./modes.ts"

describe.each(FOUR_MODES)("%s, with production's checks and no memory for actors", (_name, mode) => {
  keepsGuarantees(mode, { reloads: true })
})
