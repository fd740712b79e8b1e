import { Command, Flag } from "effect/cli"
import { Failure } from "../failure.ts"
import { handler, manifestFlag, print } from "../verb.ts"
import { inWords } from "./finding.ts"

export const doctor = Command.make(
  "doctor",
  {
    manifest: manifestFlag,
    out: Flag.String("out").pipe(
      Flag.withDescription("Output folder of `lockstep render` (default: deploy)"),
      Flag.withDefault("deploy"),
    ),
    json: Flag.Boolean("json").pipe(
      Flag.withDescription("Print the results as JSON"),
      Flag.withDefault(false),
    ),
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
        `these checks failed: ${failed.join(", ")}.`,
        "apply the remedies above, then run lockstep doctor again",
      )
  }),
).pipe(
  Command.withDescription(
    "Check the deployment and suggest remedies. Exits with 0 if it is safe to restart one server or replica.",
  ),
)
