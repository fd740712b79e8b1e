import { type ChildProcess, execFileSync, spawn } from "node:child_process"
import { generateKeyPairSync, randomBytes } from "node:crypto"
import { once } from "node:events"
import * as fs from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join, resolve } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { findServerBinary } from "@lockstep/nats"
import { root } from "../../source.ts"
import type { ShellResult } from "../lab.ts"
import { API_URL, BRIDGE_ADDRESS, layoutOf } from "./layout.ts"

/** Kubernetes' programs, which `infra/scripts/get-kubernetes.mjs` installs. */
const PROGRAMS = join(root, ".cache/kubernetes/bin")
/** The commands of the last run and the output of all its processes, for finding the cause of a failure. */
const LOGS = join(root, ".cache/hosts/kubernetes")
/** The folder of the NATS Helm chart. Without it, a stand-in for helm runs plain nats-servers. */
export const NATS_CHART = process.env["LOCKSTEP_NATS_CHART"] || undefined

/**
 * A Kubernetes cluster on a private network from which no route leads out. The API server, etcd and the
 * controllers are real. The kubelet and docker are stand-ins.
 */
export class Cluster implements AsyncDisposable {
  readonly #id = `lockstep-${randomBytes(3).toString("hex")}`
  readonly #folder = fs.mkdtempSync(join(tmpdir(), "lockstep-cluster-"))
  readonly #layout = layoutOf(this.#folder)
  readonly #daemons: Array<ChildProcess> = []
  /** Aborts when a daemon exits, so that no command waits for it in vain. */
  readonly #broken = new AbortController()
  readonly #env = {
    PATH: [this.#path("bin"), PROGRAMS, dirname(process.execPath), process.env["PATH"]].join(":"),
    HOME: this.#folder,
    LAB: this.#folder,
    KUBECONFIG: this.#path("kubeconfig"),
  }

  /** A command that runs its arguments on the cluster's network, where the names of Services resolve. */
  get inCluster(): ReadonlyArray<string> {
    const script = 'mount --bind "$0" /etc/hosts && exec "$@"'
    return ["ip", "netns", "exec", this.#id, "sh", "-c", script, this.#layout.hosts]
  }

  async start(): Promise<void> {
    this.#createNetwork()
    this.#writeFiles()
    this.#writeCredentials()
    this.#startDaemon("etcd", "etcd", `--data-dir=${this.#path("etcd")}`, "--unsafe-no-fsync")
    this.#startDaemon("kube-apiserver", "kube-apiserver", ...this.#apiServerOptions())
    await this.#waitUntil("kubectl get --raw /readyz")
    const controllers = "statefulset,deployment,replicaset,cronjob,job,disruption,pvc-protection"
    const options = ["--leader-elect=false", "--secure-port=0", `--kubeconfig=${this.#env.KUBECONFIG}`]
    this.#startDaemon("controllers", "kube-controller-manager", `--controllers=${controllers}`, ...options)
    const isolated = ["unshare", "--pid", "--kill-child", "--mount-proc"]
    this.#startDaemon("kubelet", ...isolated, process.execPath, join(import.meta.dirname, "kubelet.ts"))
    await this.run(import.meta.dirname, "kubectl apply -f storage-class.yaml")
    await this.#waitUntil("kubectl get node lab")
  }

  /** Delays every later start of a container, as an image pull does. */
  delayStarts(ms: number): void {
    fs.writeFileSync(this.#layout.startDelay, String(ms))
  }

  /** Runs a shell script at the desk, where only the API server's address is known. Stops at a failure. */
  async try(cwd: string, script: string): Promise<ShellResult> {
    const transcribe = (text: string) => fs.appendFileSync(this.#layout.log("desk"), text)
    transcribe(`\n${new Date().toISOString()} $ ${script}\n`)
    const child = spawn("ip", ["netns", "exec", this.#id, "bash", "-e", "-c", script], {
      cwd,
      env: this.#env,
      signal: this.#broken.signal,
      stdio: ["ignore", "pipe", "pipe"],
    })
    let output = ""
    for (const stream of [child.stdout, child.stderr])
      stream.on("data", (text) => (output += text)).on("data", transcribe)
    await once(child, "close")
    return { code: child.exitCode, output }
  }

  /** Like `try`, but throws unless the script succeeds. */
  async run(cwd: string, script: string): Promise<string> {
    const { code, output } = await this.try(cwd, script)
    if (code !== 0) throw new Error(`${script}\nexited with ${code}:\n${output}\nSee the logs in ${LOGS}.`)
    return output
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const daemon of this.#daemons.toReversed()) if (daemon.kill("SIGKILL")) await once(daemon, "exit")
    if (fs.existsSync(`/run/netns/${this.#id}`)) execFileSync("ip", ["netns", "delete", this.#id])
    fs.rmSync(this.#folder, { recursive: true, maxRetries: 5 })
  }

  #path(name: string): string {
    return join(this.#folder, name)
  }

  #createNetwork(): void {
    execFileSync("ip", ["netns", "add", this.#id])
    for (const words of [
      // a bridge without an address of its own would change it whenever a pod joins
      "link add br0 address 02:00:00:00:00:01 type bridge",
      `addr add ${BRIDGE_ADDRESS}/24 dev br0`,
      "link set br0 up",
      "link set lo up",
    ])
      execFileSync("ip", ["-n", this.#id, ...words.split(" ")])
  }

  #writeFiles(): void {
    fs.rmSync(LOGS, { recursive: true, force: true })
    for (const folder of [LOGS, this.#path("bin")]) fs.mkdirSync(folder, { recursive: true })
    fs.symlinkSync(LOGS, this.#path("logs"))
    fs.symlinkSync(findServerBinary(), this.#layout.natsServer)
    fs.writeFileSync(this.#layout.hosts, "127.0.0.1 localhost\n")
    this.delayStarts(0)
    const standIn = (name: string) => `exec node "${join(import.meta.dirname, `${name}.ts`)}" "$@"`
    const withChart = `for word; do shift; [ "$word" != nats/nats ] || word="${resolve(NATS_CHART ?? "")}"; set -- "$@" "$word"; done
exec "${PROGRAMS}/helm" "$@"`
    const scripts = {
      docker: standIn("docker"),
      helm: NATS_CHART === undefined ? standIn("helm") : withChart,
    }
    for (const [name, script] of Object.entries(scripts))
      fs.writeFileSync(this.#path(`bin/${name}`), `#!/bin/sh\n${script}\n`, { mode: 0o755 })
  }

  #writeCredentials(): void {
    const token = randomBytes(16).toString("hex")
    const { privateKey } = generateKeyPairSync("ec", { namedCurve: "P-256" })
    const cluster = { server: API_URL, "certificate-authority": this.#layout.certificate }
    const kubeconfig = {
      "current-context": "lab",
      clusters: [{ name: "lab", cluster }],
      users: [{ name: "lab", user: { token } }],
      contexts: [{ name: "lab", context: { cluster: "lab", user: "lab" } }],
    }
    fs.writeFileSync(this.#layout.token, token)
    fs.writeFileSync(this.#path("tokens.csv"), `${token},admin,admin,system:masters\n`)
    fs.writeFileSync(this.#path("accounts.key"), privateKey.export({ format: "pem", type: "sec1" }))
    fs.writeFileSync(this.#env.KUBECONFIG, JSON.stringify(kubeconfig), { mode: 0o600 })
  }

  #apiServerOptions(): ReadonlyArray<string> {
    return [
      "--etcd-servers=http://127.0.0.1:2379",
      `--advertise-address=${BRIDGE_ADDRESS}`,
      `--cert-dir=${dirname(this.#layout.certificate)}`,
      `--token-auth-file=${this.#path("tokens.csv")}`,
      `--service-account-key-file=${this.#path("accounts.key")}`,
      `--service-account-signing-key-file=${this.#path("accounts.key")}`,
      `--service-account-issuer=${API_URL}`,
      "--service-cluster-ip-range=10.79.0.0/24",
      "--disable-admission-plugins=ServiceAccount",
      "--enable-priority-and-fairness=false",
      // pass the WebSocket of `kubectl exec` through, so that the kubelet need not speak SPDY
      "--feature-gates=TranslateStreamCloseWebsocketRequests=false",
    ]
  }

  #startDaemon(name: string, ...command: ReadonlyArray<string>): void {
    const log = fs.openSync(this.#layout.log(name), "a")
    const args = [`--net=/run/netns/${this.#id}`, "setpriv", "--pdeathsig", "KILL", ...command]
    const daemon = spawn("nsenter", args, { env: this.#env, stdio: ["ignore", log, log] })
    daemon.once("exit", () => this.#broken.abort(new Error(`${name} has exited. See the logs in ${LOGS}.`)))
    this.#daemons.push(daemon)
    fs.closeSync(log)
  }

  async #waitUntil(script: string): Promise<void> {
    for (const deadlineMs = performance.now() + 180_000; performance.now() < deadlineMs; await sleep(1000))
      if ((await this.try(this.#folder, script)).code === 0) return
    await this.run(this.#folder, script)
  }
}
