import * as Option from "effect/Option"
import { Argument, Command, Flag } from "effect/cli"
import { changedManifestFlag, dryRunFlag, switchFlag, timeoutFlag } from "../flags.ts"
import { toCommandHandler } from "../subcommand.ts"

export const restoreCommand = Command.make(
  "restore",
  {
    file: Argument.String("file").pipe(
      Argument.withDescription(
        "Path of an archive that lockstep backup has written, or - for standard input",
      ),
      Argument.optional,
    ),
    manifest: changedManifestFlag,
    groups: Flag.String("group").pipe(
      Flag.withDescription("Restore only this group (repeatable; default: all groups)"),
      Flag.atLeast(0),
    ),
    replace: switchFlag(
      "replace",
      "Replace groups that exist, and lose everything that they have acknowledged since the backup",
    ),
    acceptErasure: switchFlag(
      "accept-erasure",
      "With --replace: delete the logs although the archive lacks erased actors, which lockstep rescue could rebuild",
    ),
    otherKeys: switchFlag("other-keys", "Restore an archive of a deployment that had another authority key"),
    fromReplicas: switchFlag(
      "from-replicas",
      "Rebuild lost logs from the replicas' disks instead of an archive",
    ),
    acceptLoss: switchFlag(
      "accept-loss",
      "With --from-replicas: go ahead although acknowledged calls may be lost",
    ),
    without: Flag.String("without").pipe(
      Flag.withDescription(
        "With --from-replicas: do not wait for this replica, and do not use its data (repeatable)",
      ),
      Flag.atLeast(0),
    ),
    timeout: timeoutFlag,
    dryRun: dryRunFlag,
  },
  toCommandHandler(async ({ file, timeout, ...flags }) => {
    const { restore } = await import("./restore.ts")
    const { manifestToChange } = await import("../deployment/address.ts")
    await restore({
      ...flags,
      manifest: manifestToChange(flags.manifest),
      file: Option.getOrUndefined(file),
      timeoutMs: 1000 * timeout,
    })
  }),
).pipe(
  Command.withDescription(
    "Recreate lost groups from an archive or from the replicas' disks, or take groups back to an archive.",
  ),
)
