import type { Manifest } from "./manifest.ts"

export type Role = "nats" | "replica" | "worker" | "operator" | "gateway" | "backup" | "secrets"

export function resourceNameOf({ group }: Manifest, role: Role): string {
  return `${group}-${role}`
}

export function namespaceOf({ kubernetes }: Manifest): string {
  return kubernetes?.namespace ?? "default"
}
