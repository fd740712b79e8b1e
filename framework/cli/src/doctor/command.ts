import { Failure } from "@lockstep/operator/text"
import { Command, Flag } from "effect/cli"
import { toCommandHandler, manifestFlag, print } from "../subcommand.ts"

export const doctorCommand = Command.make(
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
  toCommandHandler(async ({ manifest, out, json }) => {
    const { readManifest } = await import("../manifest/read.ts")
    const { printableJson } = await import("../terminal.ts")
    const { formatDoctorCheckResult } = await import("./finding.ts")
    const { runDoctorChecks } = await import("./run-checks.ts")
    const checks = await runDoctorChecks(readManifest(manifest), out)
    print(json ? printableJson(checks) : checks.map(formatDoctorCheckResult).join("\n"))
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
    "Check the deployment for problems and suggest fixes. Exits with 0 if the group can safely tolerate the restart of one server or replica.",
  ),
)
