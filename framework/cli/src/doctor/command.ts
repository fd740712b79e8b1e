import { Command, Flag } from "effect/cli"
import { Failure } from "../failure.ts"
import { handler, manifestFlag, print } from "../verb.ts"
import { inWords } from "./finding.ts"

export const doctor = Command.make(
  "doctor",
  {
    manifest: manifestFlag,
    out: Flag.String("out").pipe(
      Flag.withDescription("Where `lockstep render` has written (default: deploy)"),
      Flag.withDefault("deploy"),
    ),
    json: Flag.Boolean("json").pipe(Flag.withDescription("For programs"), Flag.withDefault(false)),
  },
  handler(async ({ manifest, out, json }) => {
    const { readManifest } = await import("../manifest/read.ts")
    const { examine } = await import("./examination.ts")
    const checks = await examine(readManifest(manifest), out)
    print(json ? JSON.stringify(checks) : checks.map(inWords).join("\n"))
    const failed = checks.filter(({ result }) => result === "failed").map(({ check }) => check)
    if (failed.length > 0)
      throw new Failure(
        "failed",
        `something is wrong with: ${failed.join(", ")}.`,
        "follow the remedies, then: lockstep doctor",
      )
  }),
).pipe(
  Command.withDescription(
    "Find what is unsafe, with remedies. Ends with 0 when one server or replica may be restarted.",
  ),
)
