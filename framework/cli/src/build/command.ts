import { Command } from "effect/cli"
import { manifestFlag, print, printStderr, toCommandHandler } from "../subcommand.ts"

export const buildCommand = Command.make(
  "build",
  { manifest: manifestFlag },
  toCommandHandler(async ({ manifest: file }) => {
    const { readManifest } = await import("../manifest/read.ts")
    const { loadClasses } = await import("../project/classes.ts")
    const { buildRelease } = await import("../bundle/release.ts")
    const manifest = readManifest(file)
    await loadClasses(manifest) // refuses a module without classes
    const { id, folder } = await buildRelease(manifest)
    print(id)
    printStderr(`The release is in ${folder}.`)
  }),
).pipe(
  Command.withDescription("Bundle the classes and Lockstep into a self-contained release, and print its id."),
)
