import { createRequire } from "node:module"
import { compileFunction } from "node:vm"
import { bundleSimulator } from "./bundle.ts"
import type * as Worker from "./worker.ts"

const bundled = {} as typeof Worker // filled by the bundle
const load = compileFunction(await bundleSimulator("worker.ts"), ["exports", "require"])
load(bundled, createRequire(import.meta.url))

/** The `runJob` for tests. Vitest routes each call between modules through a getter, which slows the simulator. */
export const { runJob } = bundled
