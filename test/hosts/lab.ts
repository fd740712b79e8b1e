import { type ChildProcess, execFileSync, spawn } from "node:child_process"
import { randomBytes } from "node:crypto"
import { once } from "node:events"
import * as fs from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"
import { findServerBinary } from "@lockstep/nats"
import { vi } from "vitest"
import { root } from "../source.ts"

/** A minimal Debian system, which `infra/scripts/get-hosts.mjs` installs. */
const BASE = join(root, ".cache/hosts/base")
/** Every command at the desk with its output, and the containers' own messages. */
const TRANSCRIPT = join(root, ".cache/hosts/transcript.txt")
const BOOT_WAIT = { timeout: 120_000, interval: 300 }
const SUBNET = "10.77.0"
/** The cgroup hierarchies that systemd uses: two with cgroup v1, otherwise one. */
const CGROUP_ROOTS = fs.existsSync("/sys/fs/cgroup/systemd")
  ? ["/sys/fs/cgroup/systemd", "/sys/fs/cgroup/unified"].filter((path) => fs.existsSync(path))
  : ["/sys/fs/cgroup"]

export interface ShellResult {
  readonly code: number | null
  /** Standard output and standard error, interleaved. */
  readonly output: string
}

/**
 * Hosts that run a real systemd and sshd, and an operator's desk, on a private network. Each host is a
 * systemd-nspawn container on its own overlay of the base system. No route leads out of the network.
 */
export class Lab implements AsyncDisposable {
  readonly hosts: ReadonlyArray<Host>
  readonly #id = `lockstep-${randomBytes(3).toString("hex")}`
  readonly #folder = fs.mkdtempSync(join(tmpdir(), "lockstep-lab-"))

  constructor(names: ReadonlyArray<string>) {
    this.hosts = names.map((name, i) => new Host(name, `${this.#id}-${i}`, join(this.#folder, name)))
  }

  /** A command that runs its arguments at the desk, where the hosts' names resolve. */
  get atDesk(): ReadonlyArray<string> {
    const script = 'mount --bind "$0" /etc/hosts && exec "$@"'
    return ["ip", "netns", "exec", this.#id, "sh", "-c", script, join(this.#folder, "hosts")]
  }

  /** Creates the network and the hosts' disks, and boots the hosts. They have Node and nats-server. */
  async start(): Promise<void> {
    this.#createNetwork()
    this.#configureSsh()
    await this.replaceDisks()
  }

  /** Crashes all hosts, and boots them with fresh systems. */
  async replaceDisks(): Promise<void> {
    await Promise.all(this.hosts.map((host) => host.destroy()))
    for (const host of this.hosts) {
      host.createDisk()
      host.write("/etc/hosts", fs.readFileSync(join(this.#folder, "hosts"), "utf8"))
      host.write(join("/root", ".ssh/authorized_keys"), fs.readFileSync(join(this.#folder, "id.pub"), "utf8"))
    }
    await Promise.all(this.hosts.map((host) => host.boot()))
  }

  /** Runs a shell script at the desk, and stops at the first command that fails. */
  async try(cwd: string, script: string): Promise<ShellResult> {
    const PATH = [join(this.#folder, "bin"), dirname(process.execPath), process.env["PATH"]].join(":")
    const [program, ...args] = [...this.atDesk, "bash", "-e", "-c", script]
    const child = spawn(program, args, {
      cwd,
      env: { PATH, HOME: this.#folder },
      stdio: ["ignore", "pipe", "pipe"],
    })
    let output = ""
    for (const stream of [child.stdout, child.stderr]) stream.on("data", (text) => (output += text))
    await once(child, "close")
    fs.appendFileSync(TRANSCRIPT, `$ ${script}\n${output}\n`)
    return { code: child.exitCode, output }
  }

  /** Like `try`, but throws unless the script succeeds. */
  async run(cwd: string, script: string): Promise<string> {
    const { code, output } = await this.try(cwd, script)
    if (code !== 0) throw new Error(`${script}\nexited with ${code}:\n${output}`)
    return output
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.hosts.map((host) => host.destroy()))
    for (const id of [this.#id, ...this.hosts.map((host) => host.id)])
      if (fs.existsSync(`/run/netns/${id}`)) command("ip", "netns", "delete", id)
    fs.rmSync(this.#folder, { recursive: true })
  }

  /** Connects the hosts to a bridge in the desk's namespace. */
  #createNetwork(): void {
    const ip = (namespace: string, words: string) => command("ip", "-n", namespace, ...words.split(" "))
    const configure = (namespace: string, device: string, address: string) => {
      for (const words of [`addr add ${address}/24 dev ${device}`, `link set ${device} up`, "link set lo up"])
        ip(namespace, words)
    }
    command("ip", "netns", "add", this.#id)
    ip(this.#id, "link add br0 type bridge")
    configure(this.#id, "br0", `${SUBNET}.100`)
    const lines = this.hosts.map(({ id, name }, i) => {
      command("ip", "netns", "add", id)
      ip(this.#id, `link add v${i} type veth peer name eth0 netns ${id}`)
      ip(this.#id, `link set v${i} master br0 up`)
      configure(id, "eth0", `${SUBNET}.${i + 1}`)
      return `${SUBNET}.${i + 1} ${name}\n`
    })
    fs.writeFileSync(join(this.#folder, "hosts"), `127.0.0.1 localhost\n${lines.join("")}`)
  }

  /** Makes `ssh` and `scp` at the desk log in as root with a new key. */
  #configureSsh(): void {
    const [key, config, bin] = [
      join(this.#folder, "id"),
      join(this.#folder, "ssh"),
      join(this.#folder, "bin"),
    ]
    command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
    const settings = [
      "StrictHostKeyChecking no",
      "UserKnownHostsFile /dev/null",
      "LogLevel error",
      "BatchMode yes",
    ]
    fs.writeFileSync(config, ["User root", `IdentityFile ${key}`, ...settings, ""].join("\n"))
    fs.mkdirSync(bin)
    for (const name of ["ssh", "scp"])
      fs.writeFileSync(join(bin, name), `#!/bin/sh\nexec /usr/bin/${name} -F "${config}" "$@"\n`, {
        mode: 0o755,
      })
  }
}

/** One machine of the lab. */
export class Host {
  readonly name: string
  /** The name of the host's network namespace, container and cgroup. */
  readonly id: string
  readonly #folder: string
  #container: ChildProcess | undefined
  #hasDisk = false

  constructor(name: string, id: string, folder: string) {
    this.name = name
    this.id = id
    this.#folder = folder
  }

  /** Returns the path, on this machine, of one of the host's files. */
  path(path: string): string {
    return join(this.#folder, "root", path)
  }

  write(path: string, text: string): void {
    fs.mkdirSync(dirname(this.path(path)), { recursive: true })
    fs.rmSync(this.path(path), { force: true })
    fs.writeFileSync(this.path(path), text)
  }

  /** Gives the host a fresh system, without any of the files that it had. */
  createDisk(): void {
    const [upper, work] = [join(this.#folder, "upper"), join(this.#folder, "work")]
    for (const folder of [upper, work, this.path("/")]) fs.mkdirSync(folder, { recursive: true })
    const layers = `lowerdir=${BASE},upperdir=${upper},workdir=${work}`
    command("mount", "-t", "overlay", "overlay", "-o", layers, this.path("/"))
    this.#hasDisk = true
    this.write("/etc/resolv.conf", "")
    this.write("/etc/hostname", `${this.name}\n`)
    this.write("/etc/machine-id", `${randomBytes(16).toString("hex")}\n`)
    fs.copyFileSync(process.execPath, this.path("/usr/local/bin/node"))
    fs.copyFileSync(findServerBinary(), this.path("/usr/local/bin/nats-server"))
    fs.rmSync(this.path("/usr/bin/kill")) // sshd has brought it along, and a minimal system lacks it
    const unwanted = ["apt-daily.timer", "apt-daily-upgrade.timer", "console-getty.service"]
    command("systemctl", "--quiet", "--root", this.path("/"), "mask", ...unwanted)
  }

  /** Starts systemd, and waits until sshd is running. Other units may still be starting. */
  async boot(): Promise<void> {
    const cgroups = CGROUP_ROOTS.map((tree) => join(tree, this.id))
    const enter = cgroups.map((cgroup) => `mkdir -p ${cgroup} && echo $$ >${cgroup}/cgroup.procs`)
    const options = "-q -b --register=no --keep-unit --console=passive --link-journal=no --resolv-conf=off"
    const nspawn = `systemd-nspawn ${options} --timezone=off -M ${this.id} --network-namespace-path=/run/netns/${this.id}`
    const script = [...enter, `exec ${nspawn} -D "$0"`].join(" && ")
    const log = fs.openSync(TRANSCRIPT, "a")
    this.#container = spawn("sh", ["-c", script, this.path("/")], { stdio: ["ignore", "ignore", log] })
    fs.closeSync(log)
    await vi.waitFor(() => this.run("systemctl is-active ssh"), BOOT_WAIT)
  }

  /** Runs a shell script on the host as root, without the network. Returns its output, or throws. */
  run(script: string): string {
    const enter = ["-t", String(this.#initPid()), "-m", "-u", "-i", "-n", "-p", "-r", "-w"]
    return command(
      "nsenter",
      ...enter,
      "env",
      "-i",
      "PATH=/usr/local/bin:/usr/sbin:/usr/bin",
      "sh",
      "-c",
      script,
    )
  }

  /** Shuts the host down in an orderly way. */
  powerOff(): Promise<void> {
    return this.#signalInit("RTMIN+4")
  }

  /** Kills all the host's processes at once. Unlike in a power failure, the page cache survives. */
  crash(): Promise<void> {
    return this.#signalInit("KILL")
  }

  /** Ends the host, and deletes its disk. */
  async destroy(): Promise<void> {
    await this.crash()
    if (this.#hasDisk) command("umount", this.path("/"))
    this.#hasDisk = false
    fs.rmSync(this.#folder, { recursive: true, force: true })
  }

  async #signalInit(signal: string): Promise<void> {
    const container = this.#container
    if (container?.exitCode === null) {
      const exited = once(container, "exit")
      command("bash", "-c", `kill -${signal} ${await vi.waitFor(() => this.#initPid(), BOOT_WAIT)}`)
      await exited
    }
    this.#container = undefined
    fs.rmSync(`/run/systemd/nspawn/propagate/${this.id}`, { recursive: true, force: true })
    for (const cgroup of CGROUP_ROOTS.map((tree) => join(tree, this.id)).filter((path) =>
      fs.existsSync(path),
    ))
      command("find", cgroup, "-depth", "-type", "d", "-exec", "rmdir", "{}", "+")
  }

  #initPid(): number {
    return Number(command("pgrep", "-P", String(this.#container?.pid), "-x", "systemd"))
  }
}

function command(program: string, ...args: ReadonlyArray<string>): string {
  return execFileSync(program, args, { encoding: "utf8", stdio: "pipe" }).trim()
}
