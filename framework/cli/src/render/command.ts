import { resolve, sep } from "node:path"
import { Failure } from "@lockstep/operator/text"
import * as Option from "effect/Option"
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
        "systemd only: the folder on the hosts in which the files are installed (default: the manifest's folder, as on this machine)",
      ),
      Flag.optional,
    ),
    truncationHost: Flag.String("truncation-host").pipe(
      Flag.withDescription(
        "systemd only: the host that gets the truncation service, scheduled backups and the operator's key (default: the first replica's host)",
      ),
      Flag.optional,
    ),
  },
  toCommandHandler(async ({ target, manifest: manifestFile, out, root, truncationHost }) => {
    const { readManifest, throwIfManifestErrors } = await import("../manifest/read.ts")
    const { findProjectGaps, loadProject } = await import("../project/project.ts")
    const { buildRelease } = await import("../bundle/release.ts")
    const { writeRenderedFiles } = await import("./files.ts")
    const { checkReplicaStarts } = await import("./trial-start.ts")
    for (const path of [out, ...Option.toArray(root)]) checkExpanded(path)
    const project = await loadProject(readManifest(manifestFile))
    throwIfManifestErrors(findProjectGaps(project))
    const { manifest } = project
    const release = await buildRelease(manifest)
    const result = (await TARGETS[target]()).render(manifest, {
      out: resolve(out),
      root: Option.getOrElse(root, () => manifest.folder),
      release,
      truncationHost: Option.getOrUndefined(truncationHost),
    })
    checkReplicaStarts(manifest, release)
    const written = writeRenderedFiles(result, { out, target, manifestFile, group: manifest.group })
    const inRelease = `${resolve(out, target, "release")}${sep}`
    for (const path of written) if (!resolve(path).startsWith(inRelease)) print(path)
    printStderr(result.next)
  }),
).pipe(
  Command.withDescription("Build a release, and generate ready-to-start deployment files from the manifest."),
)

/** Throws a `Failure` for a `~` that the shell has not expanded, as in `--root=~/bank`. */
function checkExpanded(path: string): void {
  if (path.startsWith("~"))
    throw new Failure(
      "usage",
      `${path} starts with ~, which only a shell expands. Nothing was changed.`,
      "write the full path",
    )
}

/** Hidden subcommand that the rendered services run. Not meant to be run by hand. */
export const truncateCommand = Command.make(
  "truncate",
  {
    manifest: manifestFlag,
    actors: Flag.String("actors").pipe(
      Flag.withDescription("Path of the actors module (default: the manifest's)"),
      Flag.optional,
    ),
  },
  toCommandHandler(async ({ manifest: file, actors }) => {
    const { readManifest } = await import("../manifest/read.ts")
    const { runTruncationLoop } = await import("./truncation.ts")
    const manifest = readManifest(file)
    const module = Option.match(actors, { onNone: () => manifest.actors, onSome: (path) => resolve(path) })
    await runTruncationLoop({ ...manifest, actors: module }, shutdownSignal())
  }),
).pipe(
  Command.withDescription(
    "Run until stopped, periodically deleting old log entries that a checkpoint already covers.",
  ),
  Command.unlisted,
)
