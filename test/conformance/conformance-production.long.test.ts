import { describe } from "vitest"
import { keepsGuarantees } from "./contract.ts"
import { MODES } from "./modes.ts"

describe.each(Object.entries(MODES))(
  "%s, with production's checks and no memory for actors",
  (_name, mode) => {
    keepsGuarantees(mode, { reloads: true })
  },
)
