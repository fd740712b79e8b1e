import { resolve } from "node:path"
import { Option } from "effect"
import { Argument, Command, Flag } from "effect/cli"
import { handler, interruption, manifestFlag, print, tell } from "../verb.ts"

const TARGETS = {
  systemd: () => import("./systemd.ts"),
  compose: () => import("./compose.ts"),
  kubernetes: () => import("./kubernetes.ts"),
}

export const render = Command.make(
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
        "systemd only: path of the manifest's folder on the hosts (default: its local path)",
      ),
      Flag.optional,
    ),
  },
  handler(async ({ target, manifest: file, out, root }) => {
    const { readManifest, refuse } = await import("../manifest/read.ts")
    const { loadClasses, weaknesses } = await import("../manifest/classes.ts")
    const { writeFiles } = await import("./files.ts")
    const manifest = readManifest(file)
    refuse(weaknesses(manifest, await loadClasses(manifest)))
    const places = { out: resolve(out), root: resolve(Option.getOrElse(root, () => manifest.folder)) }
    const { files, next } = (await TARGETS[target]()).render(manifest, places)
    for (const written of writeFiles(files, { out, target })) print(written)
    tell(next)
  }),
).pipe(Command.withDescription("Generate ready-to-start deployment files from the manifest."))

/** Hidden subcommand that the rendered services run. Not meant to be run by hand. */
export const truncate = Command.make(
  "truncate",
  { manifest: manifestFlag },
  handler(async ({ manifest }) => {
    const { readManifest } = await import("../manifest/read.ts")
    const { keepTruncating } = await import("./truncation.ts")
    await keepTruncating(readManifest(manifest), interruption())
  }),
).pipe(Command.withDescription("Continuously truncate log entries that checkpoints cover."), Command.unlisted)
