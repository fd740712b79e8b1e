import { resolve } from "node:path"
import { Option } from "effect"
import { Argument, Command, Flag } from "effect/cli"
import { toCommandHandler, shutdownSignal, manifestFlag, print, printStderr } from "../subcommand.ts"

const TARGETS = {
  systemd: () => import("./systemd.ts"),
  compose: () => import("./compose.ts"),
  kubernetes: () => import("./kubernetes.ts"),
}

export const renderCommand = Command.make(
  "render",
  {
    target: Argument.Literals("target", ["systemd", "compose", "kubernetes"]).pipe(
      Argument.withDescription("Platform to generate files for"),
    ),
    manifest: manifestFlag,
    out: Flag.String("out").pipe(
      Flag.withDescription("Output folder (default: deploy)"),
      Flag.withDefault("deploy"),
    ),
    root: Flag.String("root").pipe(
      Flag.withDescription(
        "systemd only: the project folder (which holds the manifest) on the target hosts (default: the same path as on this machine)",
      ),
      Flag.optional,
    ),
  },
  toCommandHandler(async ({ target, manifest: file, out, root }) => {
    const { readManifest, throwIfManifestErrors } = await import("../manifest/read.ts")
    const { loadClasses, findFaultToleranceGaps } = await import("../manifest/classes.ts")
    const { writeRenderedFiles } = await import("./files.ts")
    const manifest = readManifest(file)
    throwIfManifestErrors(findFaultToleranceGaps(manifest, await loadClasses(manifest)))
    const places = { out: resolve(out), root: resolve(Option.getOrElse(root, () => manifest.folder)) }
    const { files, next } = (await TARGETS[target]()).render(manifest, places)
    for (const written of writeRenderedFiles(files, { out, target })) print(written)
    printStderr(next)
  }),
).pipe(Command.withDescription("Generate ready-to-start deployment files from the manifest."))

/** Hidden subcommand that the rendered services run. Not meant to be run by hand. */
export const truncateCommand = Command.make(
  "truncate",
  { manifest: manifestFlag },
  toCommandHandler(async ({ manifest }) => {
    const { readManifest } = await import("../manifest/read.ts")
    const { runTruncationLoop } = await import("./truncation.ts")
    await runTruncationLoop(readManifest(manifest), shutdownSignal())
  }),
).pipe(
  Command.withDescription(
    "Run until stopped, periodically deleting old log entries that a checkpoint already covers.",
  ),
  Command.unlisted,
)
