import { execFileSync } from "node:child_process"
import * as fs from "node:fs"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { call, type Claim, type Metadata, pathOf, type Pod, type Volume } from "./api.ts"
import { Container } from "./container.ts"
import { LAB, SUBNET } from "./layout.ts"
import type { PodNetwork } from "./sandbox.ts"

export const NODE_NAME = "lab"

/** Takes one pod from its creation to its deletion. */
export class PodRunner {
  readonly pod: Pod
  readonly #containers: ReadonlyArray<Container>
  readonly #sidecars: ReadonlyArray<Container>
  /** The folder of each volume, by name. */
  readonly #folders = new Map<string, string>()
  readonly #network: PodNetwork
  #isStopping = false
  #reported: Promise<unknown> = Promise.resolve()

  constructor(pod: Pod) {
    this.pod = pod
    this.#network = networkOf(pod.metadata)
    const place = { pod, folders: this.#folders, network: this.#network }
    this.#containers = pod.spec.containers.map((spec) => new Container(spec, place, () => this.#report()))
    this.#sidecars = (pod.spec.initContainers ?? []).map(
      (spec) => new Container(spec, place, () => undefined),
    )
    void this.#run()
  }

  container(name: string): Container | undefined {
    return this.#containers.find(({ spec }) => spec.name === name)
  }

  stop(graceSeconds: number): void {
    if (this.#isStopping) return
    this.#isStopping = true
    for (const container of this.#containers) void container.stop(graceSeconds)
  }

  /** Rewrites the files of secrets and config maps. Returns false if one of them does not exist. */
  async refreshFiles(): Promise<boolean> {
    const volumes = this.pod.spec.volumes.filter(({ secret, configMap }) => secret ?? configMap)
    return (await Promise.all(volumes.map((volume) => this.#writeFiles(volume)))).every(Boolean)
  }

  async #run(): Promise<void> {
    const { metadata } = this.pod
    const path = pathOf("pods", metadata)
    await call("POST", `${path}/binding`, { metadata: { name: metadata.name }, target: { name: NODE_NAME } })
    while (!this.#isStopping && !(await this.#prepareVolumes())) await sleep(500)
    await publishNames(this.pod, this.#network.address)
    const sidecars = this.#sidecars.map((sidecar) => sidecar.run())
    while (!this.#isStopping && !this.#sidecars.every(({ status }) => status.ready)) await sleep(100)
    await Promise.all(this.#containers.map((container) => container.run()))
    await Promise.all([...sidecars, ...this.#sidecars.map((sidecar) => sidecar.stop(30))])
    while (!this.#isStopping) await sleep(500) // a pod that has finished stays until it is deleted
    await call("DELETE", path, { gracePeriodSeconds: 0, preconditions: { uid: metadata.uid } })
  }

  async #prepareVolumes(): Promise<boolean> {
    const { metadata, spec } = this.pod
    for (const { name, persistentVolumeClaim } of spec.volumes) {
      let folder = join(LAB.pod(metadata.uid), name)
      if (persistentVolumeClaim !== undefined) {
        const path = pathOf("persistentvolumeclaims", { ...metadata, name: persistentVolumeClaim.claimName })
        const claim = await call<Claim>("GET", path)
        if (claim?.status.capacity === undefined || claim.metadata.deletionTimestamp) return false
        folder = LAB.volume(claim.metadata.uid)
      }
      fs.mkdirSync(folder, { recursive: true })
      fs.chownSync(folder, 0, spec.securityContext.fsGroup ?? 0)
      fs.chmodSync(folder, 0o2775)
      this.#folders.set(name, folder)
    }
    return this.refreshFiles()
  }

  async #writeFiles({ name, secret, configMap }: Volume): Promise<boolean> {
    const source = { ...this.pod.metadata, name: secret?.secretName ?? configMap?.name ?? "" }
    const found = await call<{ data: Record<string, string> }>(
      "GET",
      pathOf(secret ? "secrets" : "configmaps", source),
    )
    const folder = this.#folders.get(name)
    if (found === undefined || folder === undefined) return false
    for (const [file, text] of Object.entries(found.data)) {
      const [draft, mode] = [join(folder, ".new"), (secret ?? configMap)?.defaultMode]
      fs.writeFileSync(draft, Buffer.from(text, secret ? "base64" : "utf8"), { mode })
      fs.renameSync(draft, join(folder, file))
    }
    for (const file of fs.readdirSync(folder)) if (!(file in found.data)) fs.rmSync(join(folder, file))
    return true
  }

  /** Publishes the pod's status. Reports are sent one after another, so that the last one counts. */
  #report(): void {
    const containerStatuses = this.#containers.map((container) => container.status)
    const isReady = containerStatuses.every(({ ready }) => ready)
    const status = {
      phase: phaseOf(this.#containers),
      podIP: this.#network.address,
      containerStatuses,
      conditions: [{ type: "Ready", status: isReady ? "True" : "False", lastTransitionTime: new Date() }],
    }
    const { metadata } = this.pod
    const patch = { metadata: { uid: metadata.uid }, status }
    this.#reported = this.#reported
      .then(() => call("PATCH", `${pathOf("pods", metadata)}/status`, patch))
      .catch((cause: unknown) => console.error(cause)) // a successor may have taken the name
  }
}

function phaseOf(containers: ReadonlyArray<Container>): string {
  if (containers.some(({ status }) => "waiting" in status.state)) return "Pending"
  if (containers.some(({ exitCode }) => exitCode === undefined)) return "Running"
  return containers.every(({ exitCode }) => exitCode === 0) ? "Succeeded" : "Failed"
}

const networks = new Map<string, PodNetwork>()

/** Returns a network namespace on the bridge. A pod's successor with the same name gets the same one. */
function networkOf({ namespace, name }: Metadata): PodNetwork {
  const [id, number] = [`${namespace}.${name}`, networks.size + 1]
  const known = networks.get(id)
  if (known !== undefined) return known
  const network = { namespace: id, address: `${SUBNET}.${number}` }
  for (const words of [
    `netns add ${id}`,
    `link add v${number} type veth peer name eth0 netns ${id}`,
    `link set v${number} master br0 up`,
    `-n ${id} addr add ${network.address}/24 dev eth0`,
    `-n ${id} link set eth0 up`,
    `-n ${id} link set lo up`,
  ])
    execFileSync("ip", words.split(" "))
  networks.set(id, network)
  return network
}

/** Adds the DNS names of a pod, and of the Services that select it. */
async function publishNames({ metadata, spec }: Pod, address: string): Promise<void> {
  type Service = { metadata: Metadata; spec: { selector?: Record<string, string> } }
  const services = await call<{ items: Array<Service> }>("GET", `namespaces/${metadata.namespace}/services`)
  const selecting = (services?.items ?? []).filter(
    ({ spec: { selector } }) =>
      selector !== undefined && Object.entries(selector).every(([key, is]) => metadata.labels?.[key] === is),
  )
  const own = spec.subdomain === undefined ? [] : [`${metadata.name}.${spec.subdomain}`]
  for (const name of [...own, ...selecting.map((service) => service.metadata.name)]) {
    const line = `${address} ${name}.${metadata.namespace}.svc ${name}.${metadata.namespace}.svc.cluster.local\n`
    if (!fs.readFileSync(LAB.hosts, "utf8").includes(line)) fs.appendFileSync(LAB.hosts, line)
  }
}
