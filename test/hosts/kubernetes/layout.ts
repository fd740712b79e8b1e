import { join } from "node:path"

/** The lab's private network. The control plane, the kubelet and the desk share the bridge's address. */
export const SUBNET = "10.78.0"
export const BRIDGE_ADDRESS = `${SUBNET}.254`
export const API_URL = `https://${BRIDGE_ADDRESS}:6443`

/** Returns the paths in the lab's folder through which the test and the stand-in programs communicate. */
export function layoutOf(folder: string) {
  return {
    token: join(folder, "token"),
    certificate: join(folder, "certificates/apiserver.crt"),
    certificateKey: join(folder, "certificates/apiserver.key"),
    /** Stands for cluster DNS. The pods and the desk see it as /etc/hosts. */
    hosts: join(folder, "hosts"),
    /** Milliseconds that the kubelet waits before it starts a container. Stands for an image pull. */
    startDelay: join(folder, "start-delay"),
    natsServer: join(folder, "bin/nats-server"),
    image: (store: "built" | "pushed", name: string) => join(folder, store, encodeURIComponent(name)),
    pod: (uid: string) => join(folder, "pods", uid),
    volume: (uid: string) => join(folder, "volumes", uid),
    log: (name: string) => join(folder, "logs", `${name}.log`),
  }
}

/** The layout of the lab that started this process. */
export const LAB = layoutOf(process.env["LAB"] ?? "")

/** An image's settings. Its files are in the folder `root` beside this `config.json`. */
export interface ImageConfig {
  readonly workingDir: string
  readonly env: Readonly<Record<string, string>>
  readonly entrypoint: ReadonlyArray<string>
  readonly cmd: ReadonlyArray<string>
}
