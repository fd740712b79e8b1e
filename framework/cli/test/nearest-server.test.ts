import { expect, it } from "vitest"
import { readManifest } from "../src/manifest/read.ts"
import { containerEnvironment } from "../src/render/image.ts"
import { Project } from "./program.ts"
import { writeManifest } from "./supervisor.ts"

it("lists a replica's nearest server first: same host, otherwise same zone", async () => {
  using project = new Project({ "actors.js": "" })
  const servers = ["a", "a", "b"].map((zone, i) => ({ name: `n${i}`, host: `127.0.0.${i + 1}`, zone }))
  const replicas = [
    { name: "r0", host: "127.0.0.2", zone: "a" },
    { name: "r1", host: "127.0.0.9", zone: "b" },
  ]
  await writeManifest(project, { log: { servers }, replicas })
  const manifest = readManifest(project.path("lockstep.yaml"))
  const hostsOf = (name: string) =>
    containerEnvironment(manifest, name)["LOCKSTEP_SERVERS"]?.match(/\d(?=:)/g)
  expect(hostsOf("r0")).toEqual(["2", "1", "3"])
  expect(hostsOf("r1")).toEqual(["3", "2", "1"])
})
