import { posix, relative, resolve } from "node:path"
import type { Manifest } from "../manifest/manifest.ts"
import { throwIfManifestErrors } from "../manifest/read.ts"
import { CA_FILE_NAME } from "./credentials.ts"
import { type RenderedFile, GENERATED_NOTICE } from "./files.ts"
import { CLI_ENTRY_POINT_PATH, REPLICA_ENTRY_POINT_PATH, replicaEnvironment } from "./replica.ts"

/** Directories inside a container. */
export const CONTAINER_PATHS = { project: "/app", keys: "/etc/lockstep", data: "/data" } as const
export const CONTAINER_USER_ID = 1000
export const HEALTH_PORT = 8080
export const CLI_COMMAND = ["node", `${CONTAINER_PATHS.project}/${CLI_ENTRY_POINT_PATH}`]

/**
 * The readiness probe command for a replica's container. The command succeeds if the replica has caught up
 * with the log and is not on probation. A replica on probation is barred from voting because it computed a
 * wrong result. The `/ready` endpoint alone is not enough, because that endpoint also succeeds during
 * probation.
 */
export const REPLICA_READINESS_COMMAND = [
  "node",
  "-e",
  "fetch('http://127.0.0.1:' + process.env.LOCKSTEP_HEALTH_PORT + '/ready').then(async (answer) => process.exit(answer.ok && !(await answer.json()).partitions.some((one) => one.onProbation) ? 0 : 1))",
]

const CONTAINERFILE = `${GENERATED_NOTICE}
# All replicas must run the same Node version: pin BASE by digest. BUILDER needs npm and your build tools.
ARG BASE=node:24-slim
ARG BUILDER=$BASE

FROM $BUILDER AS build
WORKDIR ${CONTAINER_PATHS.project}
COPY . .
RUN npm ci && npm run build --if-present && npm prune --omit=dev && rm -f .npmrc && chmod -R a+rX .

FROM $BASE
WORKDIR ${CONTAINER_PATHS.project}
COPY --from=build ${CONTAINER_PATHS.project} .
ENV NODE_ENV=production
USER ${CONTAINER_USER_ID}:${CONTAINER_USER_ID}
CMD ["node", "${REPLICA_ENTRY_POINT_PATH}"]
`

/**
 * Returns the Containerfile and its ignore file, which build the manifest's folder into an image without any
 * keys.
 */
export function containerImageBuildFiles(
  { folder, keys, data }: Manifest,
  out: string,
): ReadonlyArray<RenderedFile> {
  const own = [keys, data, out]
    .map((path) => relative(folder, resolve(folder, path)))
    .filter((path) => path !== "" && !path.startsWith(".."))
    .map((path) => `/${path.replaceAll(/[*?[\]\\]/g, String.raw`\$&`)}`)
  const ignored = [GENERATED_NOTICE, "**/*.key", "**/.env*", "**/node_modules", ".git", ".lockstep", ...own]
  return [
    { path: "Containerfile", text: CONTAINERFILE },
    { path: "Containerfile.dockerignore", text: `${ignored.join("\n")}\n` },
  ]
}

export function containerEnvironment(manifest: Manifest, name: string): Record<string, string> {
  const [key, ca] = [`${CONTAINER_PATHS.keys}/replica.key`, `${CONTAINER_PATHS.keys}/${CA_FILE_NAME}`]
  return {
    ...replicaEnvironment(manifest, {
      name,
      module: containerModulePath(manifest),
      data: CONTAINER_PATHS.data,
      key,
      ca,
    }),
    LOCKSTEP_HEALTH_PORT: String(HEALTH_PORT),
  }
}

export function containerModulePath({ folder, actors, placeOf }: Manifest): string {
  const path = relative(folder, resolve(folder, actors))
  if (path.startsWith(".."))
    throwIfManifestErrors([
      `${placeOf("actors")}: the module must be inside the manifest's folder, because only that folder is copied into the image`,
    ])
  return posix.join(CONTAINER_PATHS.project, path)
}
