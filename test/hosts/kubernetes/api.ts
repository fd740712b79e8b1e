import { once } from "node:events"
import { readFileSync } from "node:fs"
import type { IncomingMessage } from "node:http"
import { request } from "node:https"
import { createInterface } from "node:readline"
import { json } from "node:stream/consumers"
import { API_URL, LAB } from "./layout.ts"

// The parts of Kubernetes' objects that the stand-in kubelet reads.

export interface Metadata {
  readonly name: string
  readonly namespace: string
  readonly uid: string
  readonly labels?: Readonly<Record<string, string>>
  readonly deletionTimestamp?: string
  readonly deletionGracePeriodSeconds?: number
}

export interface Pod {
  readonly metadata: Metadata
  readonly spec: {
    readonly subdomain?: string
    readonly securityContext: { readonly runAsUser?: number; readonly fsGroup?: number }
    readonly restartPolicy: string
    /** Only sidecars are supported. */
    readonly initContainers?: ReadonlyArray<ContainerSpec>
    readonly containers: ReadonlyArray<ContainerSpec>
    readonly volumes: ReadonlyArray<Volume>
  }
}

export interface Volume {
  readonly name: string
  readonly secret?: { readonly secretName: string; readonly defaultMode: number }
  readonly configMap?: { readonly name: string; readonly defaultMode: number }
  readonly persistentVolumeClaim?: { readonly claimName: string }
}

export interface ContainerSpec {
  readonly name: string
  readonly image: string
  readonly command?: ReadonlyArray<string>
  readonly args?: ReadonlyArray<string>
  readonly workingDir?: string
  readonly env?: ReadonlyArray<{
    readonly name: string
    readonly value?: string
    readonly valueFrom?: { readonly fieldRef: { readonly fieldPath: string } }
  }>
  readonly ports?: ReadonlyArray<{ readonly name: string; readonly containerPort: number }>
  readonly volumeMounts: ReadonlyArray<
    Record<"name" | "mountPath", string> & Partial<Record<"subPath" | "subPathExpr", string>>
  >
  readonly securityContext?: { readonly readOnlyRootFilesystem?: boolean }
  readonly lifecycle?: { readonly preStop?: { readonly exec: { readonly command: ReadonlyArray<string> } } }
  readonly startupProbe?: Probe
  readonly livenessProbe?: Probe
  readonly readinessProbe?: Probe
}

export interface Probe {
  readonly exec?: { readonly command: ReadonlyArray<string> }
  readonly httpGet?: { readonly path: string; readonly port: number | string }
  readonly tcpSocket?: { readonly port: number }
  readonly initialDelaySeconds?: number
  readonly periodSeconds: number
  readonly timeoutSeconds: number
  readonly failureThreshold: number
}

export interface Claim {
  readonly metadata: Metadata
  readonly spec: { readonly resources: { readonly requests: { readonly storage: string } } }
  readonly status: { readonly capacity?: { readonly storage: string } }
}

export function pathOf(resource: string, { namespace, name }: Pick<Metadata, "namespace" | "name">): string {
  return `namespaces/${namespace}/${resource}/${name}`
}

/** Calls the core API. Returns undefined if the object is gone or was replaced, and throws on other errors. */
export async function call<Result>(method: string, path: string, body?: object): Promise<Result | undefined> {
  const response = await send(method, path, body)
  const [result, status = 0] = [await json(response), response.statusCode]
  if (status === 404 || status === 409) return undefined
  if (status >= 300) throw new Error(`${method} ${path}: ${JSON.stringify(result)}`)
  return result as Result
}

interface Watched {
  readonly pods: Pod
  readonly persistentvolumeclaims: Claim
  readonly secrets: unknown
  readonly configmaps: unknown
}

/** Reports every object of a kind, and then every change. */
export async function watch<Kind extends keyof Watched>(
  resource: Kind,
  onChange: (item: Watched[Kind], type: string) => void,
): Promise<never> {
  const input = await send("GET", `${resource}?watch=true&resourceVersion=0&timeoutSeconds=86400`)
  for await (const line of createInterface({ input })) {
    const { object, type } = JSON.parse(line)
    if (type === "ERROR") throw new Error(line)
    onChange(object, type)
  }
  throw new Error(`The watch of ${resource} has ended.`)
}

async function send(method: string, path: string, body?: object): Promise<IncomingMessage> {
  const text = body === undefined ? "" : JSON.stringify(body)
  const headers = {
    authorization: `Bearer ${readFileSync(LAB.token, "utf8")}`,
    "content-type": method === "PATCH" ? "application/merge-patch+json" : "application/json",
    "content-length": Buffer.byteLength(text),
  }
  const options = { method, headers, ca: readFileSync(LAB.certificate), agent: false }
  const [response] = await once(request(`${API_URL}/api/v1/${path}`, options).end(text), "response")
  return response
}
