import { spawn, spawnSync } from "node:child_process"
import { readdirSync, readFileSync } from "node:fs"
import { onTestFinished, describe, expect, it } from "vitest"
import { parseAllDocuments } from "yaml"
import { generateMissingKeys } from "../src/keys/keys.ts"
import { readManifest } from "../src/manifest/read.ts"
import { serverVolumeSizeOf } from "../src/render/chart-values.ts"
import { render } from "../src/render/kubernetes.ts"
import { Project } from "./program.ts"
import { writeManifest } from "./supervisor.ts"

// test/hosts/kubernetes.hosts.test.ts runs these files under the real controllers.

const ID = "0123456789abcdef"
const TAG = `${ID}-node${process.versions.node}`
const numbered = (prefix: string, numbers: ReadonlyArray<number>) =>
  numbers.map((i) => ({ name: `${prefix}${i}`, host: `bank-nats-${i}.bank-nats-headless.shop.svc` }))
const SETTINGS = {
  log: { servers: numbered("n", [0, 1, 2]) },
  replicas: numbered("r", [0, 1, 2]),
  kubernetes: { image: "registry.example/bank", namespace: "shop" },
}

function newProject(): Project {
  const project = new Project({ "release/actors.js": "" })
  onTestFinished(() => project[Symbol.dispose]())
  return project
}

async function renderWith(changes: object = {}, project = newProject()) {
  await writeManifest(project, { ...SETTINGS, ...changes })
  const manifest = readManifest(project.path("lockstep.yaml"))
  await generateMissingKeys(manifest)
  const release = {
    id: ID,
    folder: project.path("release"),
    actorsModule: "",
    replicaProgram: "",
    cliProgram: "",
  }
  const { files } = render(manifest, { out: project.path("deploy"), root: "", release })
  const text = (name: string) => files.find(({ path }) => path === `kubernetes/${name}`)?.text
  const documents = (name: string) => parseAllDocuments(text(name) ?? "").map((one) => one.toJS())
  const object = (kind: string) => documents("group.yaml").find((one) => one.kind === kind)
  const { spec: set } = object("StatefulSet")
  const { containers, initContainers } = set.template.spec
  return {
    project,
    manifest,
    text,
    documents,
    object,
    set,
    container: containers[0],
    sidecar: initContainers[0],
  }
}

describe("the Kubernetes objects", () => {
  it("include the namespace, and hold every pod back from a new template", async () => {
    const { object, set } = await renderWith({ replicas: numbered("r", [1, 2, 3, 4]) })
    expect(object("Namespace").metadata.name).toBe("shop")
    expect(set).toMatchObject({ ordinals: { start: 1 }, updateStrategy: { rollingUpdate: { partition: 4 } } })
  })

  it.each([
    ["bank", `bank:${TAG}`, ""],
    ["registry.example:5000/shop/bank", `registry.example:5000/shop/bank:${TAG}`, ""],
    ["registry.example:5000/bank:v1.2", `registry.example:5000/bank:v1.2-${TAG}`, ""],
    ["shop/bank@sha256:ab12", `shop/bank:${TAG}`, "@sha256:ab12"],
  ])("tie the image %s to the release", async (image, tagged, digest) => {
    const { text, container, object } = await renderWith({ kubernetes: { image, namespace: "shop" } })
    expect(text("image")).toBe(`${tagged}\n`)
    expect(container.image).toBe(tagged + digest)
    expect(object("Deployment").spec.template.spec.containers[0].image).toBe(tagged + digest)
  })

  it.each(["your image", "bank'; touch x; '", "https://images.example/bank"])(
    "are refused for the image %s",
    async (image) => {
      await expect(renderWith({ kubernetes: { image, namespace: "shop" } })).rejects.toThrow(
        "kubernetes.image must be the name of an image",
      )
    },
  )

  it("keep the name of the replicas' secret when a key changes, but change the pods' template", async () => {
    const before = await renderWith()
    await generateMissingKeys(before.manifest, { rotate: "r1" })
    const after = await renderWith({}, before.project)
    expect(after.set.template).not.toEqual(before.set.template)
    expect(after.documents("kustomization.yaml")[0].secretGenerator).toContainEqual(
      expect.objectContaining({
        name: "bank-replica",
        options: expect.objectContaining({ disableNameSuffixHash: true }),
      }),
    )
  })

  it("tell each pod its own groups", async () => {
    const { text, container, sidecar } = await renderWith({ groups: { cards: { replicas: ["r0", "r1"] } } })
    expect([text("replica-r0.json"), text("replica-r2.json")]).toEqual(["{}", '{"groups":["bank"]}'])
    expect(container.env).toContainEqual({ name: "LOCKSTEP_CONFIG", value: "/etc/lockstep/replica.json" })
    expect(sidecar.args).toContain("/etc/lockstep/replica.json")
  })

  it.each([
    [undefined, "nats", "2.15.4-alpine"],
    ["registry.example:5000/nats:2.16.0-alpine", "registry.example:5000/nats", "2.16.0-alpine"],
    [`nats:2.16.0-alpine@sha256:${"1".repeat(64)}`, "nats", `2.16.0-alpine@sha256:${"1".repeat(64)}`],
  ])("give the chart the servers' image %s", async (image, repository, tag) => {
    const { text } = await renderWith({ log: { ...SETTINGS.log, image } })
    const [values] = parseAllDocuments(text("nats-values.yaml") ?? "")
    expect(values?.toJS().container.image).toEqual({ repository, tag })
  })

  it("have nothing for the servers of an existing cluster, and give each pod only its own login", async () => {
    const project = newProject()
    for (const holder of ["operator", "replica-r0", "replica-r1", "replica-r2"])
      project.write(`keys/${holder}.password`, `secret of ${holder}`)
    const log = { servers: [{ name: "company", host: "nats.example" }] }
    const changes = { existingCluster: { login: "password" }, log, tls: undefined }
    const { text, container, sidecar } = await renderWith(changes, project)
    expect([text("nats-values.yaml"), text("ca.pem")]).toEqual([undefined, undefined])
    expect(text("group.yaml")).not.toContain("bank-nats")
    expect(container.volumeMounts.map(({ name }: { name: string }) => name)).toEqual([
      "data",
      "tmp",
      "own-keys",
    ])
    expect(sidecar.args).toEqual(
      ["key", "password"].flatMap((kind) => [
        `/etc/lockstep-all/replica-r$(POD_INDEX).${kind}`,
        `/etc/lockstep/replica.${kind}`,
      ]),
    )
    expect(container.env).toContainEqual({ name: "LOCKSTEP_USER", value: "bank-replica-r$(POD_INDEX)" })
  })

  it("bring a replaced key into a running pod, which a subPath would not", async () => {
    const { project, text, sidecar } = await renderWith()
    expect(text("group.yaml")).not.toContain("subPath")
    for (const name of ["replica-r0.key", "replica-r1.key", "ca.pem"])
      project.write(`etc/lockstep-all/${name}`, name)
    project.write("etc/lockstep/ca.pem", "")
    const args = sidecar.args.map((path: string) => project.path(path.replace("$(POD_INDEX)", "1")))
    const child = spawn(process.execPath, [...sidecar.command.slice(1), ...args])
    onTestFinished(() => void child.kill("SIGKILL"))
    const key = () => readFileSync(project.path("etc/lockstep/replica.key"), "utf8")
    await expect.poll(key, { timeout: 20_000 }).toBe("replica-r1.key")
    project.write("etc/lockstep-all/replica-r1.key", "new")
    await expect.poll(key, { timeout: 20_000 }).toBe("new")
    expect(readdirSync(project.path("etc/lockstep"))).toEqual(["ca.pem", "replica.key"])
  })

  it("schedule backups into a claim, and refuse a folder", async () => {
    const { object } = await renderWith({ backups: { every: "6h", to: "archive" } })
    const { schedule, jobTemplate } = object("CronJob").spec
    expect(schedule).toBe("0 */6 * * *")
    expect(jobTemplate.spec.template).toMatchObject({
      metadata: { labels: { "lockstep/bank-caller": "true" } },
      spec: {
        containers: [{ args: ["backup", "--to", "/backups", "--keep", "7"] }],
        volumes: [{}, {}, { persistentVolumeClaim: { claimName: "archive" } }],
      },
    })
    await expect(renderWith({ backups: { every: "6h", to: "/srv" } })).rejects.toThrow(
      "name of a PersistentVolumeClaim",
    )
  })
})

describe("workers", () => {
  const pool = (workers: number) =>
    numbered("r", [0, 1, 2]).map(({ name, host }) => ({ name, host, workers }))

  it("get one StatefulSet for each index, under one disruption budget", async () => {
    const { documents, object } = await renderWith({ voters: 3, replicas: pool(3) })
    const sets = documents("group.yaml").filter(({ kind }) => kind === "StatefulSet")
    expect(sets.map(({ metadata, spec }) => `${metadata.name} ${spec.replicas}`)).toEqual([
      "bank-replica 3",
      "bank-worker-1 3",
      "bank-worker-2 3",
    ])
    expect(sets[2].spec.template.spec.containers[0].env).toContainEqual({
      name: "LOCKSTEP_REPLICA",
      value: "r$(POD_INDEX)-2",
    })
    expect(object("PodDisruptionBudget").spec.selector.matchExpressions[0].values).toEqual([
      "bank-replica",
      "bank-worker",
    ])
    expect(JSON.stringify(documents("group.yaml").at(-1).spec.ingress)).toContain("bank-worker")
  })

  it("are refused if the replicas have different numbers of them", async () => {
    const replicas = [...pool(2), ...numbered("r", [3])]
    await expect(renderWith({ voters: 3, replicas })).rejects.toThrow("the same number of workers")
  })
})

describe("a server's volume", () => {
  it.each([
    [{ bank: {}, "bank-state-machine": {} }, 1],
    [{ bank: {}, "bank-state-machine": {}, "bank-primary-backup": { partitions: 3 } }, 4],
    [{ cards: {}, loans: { partitions: 2 } }, 3],
  ])("has room for the logs that the possible groups %j need", async (groups, logs) => {
    const project = newProject()
    await writeManifest(project, { groups, log: { ...SETTINGS.log, maxBytes: "4GiB" } })
    expect(serverVolumeSizeOf(readManifest(project.path("lockstep.yaml")))).toBe(`${(5 * logs + 1) * 1024}Mi`)
  })
})

describe("the script", () => {
  it.each([
    [["replace", "r7"], "No replica or server is named r7"],
    [["replace", "r0 r1"], "No replica or server is named r0 r1"],
    [["replace"], "replace takes one name"],
    [["backup", "--group", "bank"], "The archive's path must come first"],
    [["restore", "no such file"], "no such file is not a file"],
  ])("refuses %j before it uses the cluster", async (args, message) => {
    const { text } = await renderWith()
    const script = ["-c", text("lockstep.sh") ?? "", "lockstep.sh", ...args]
    const { status, stderr } = spawnSync("/bin/sh", script, { encoding: "utf8", env: { PATH: "/nowhere" } })
    expect({ status, stderr }).toEqual({ status: 2, stderr: expect.stringContaining(message) })
  })
})
