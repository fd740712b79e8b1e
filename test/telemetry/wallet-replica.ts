import { MODES } from "../conformance/modes.ts"
import { walletIn } from "../conformance/wallet.ts"

const mode = MODES[process.env["MODE"] ?? ""]
if (mode === undefined) throw new Error("MODE must be a key of MODES.")

/** The classes that a replica process hosts. */
export const actors = [walletIn(mode)]
