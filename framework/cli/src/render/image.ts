import { readFiles, sortedFiles } from "../bundle/file-set.ts"
import { type Release, RELEASE_PATHS } from "../bundle/release.ts"
import type { Manifest } from "../manifest/manifest.ts"
import { CA_FILE_NAME } from "./credentials.ts"
import { type RenderedFile, GENERATED_NOTICE } from "./files.ts"
import { replicaEnvironment } from "./replica.ts"

/** Directories inside a container. */
export const CONTAINER_PATHS = {
  project: "/app",
  keys: "/etc/lockstep",
  data: "/data",
  backups: "/backups",
} as const
export const CONTAINER_USER_ID = 1000
export const HEALTH_PORT = 8080
export const CLI_COMMAND = ["node", `${CONTAINER_PATHS.project}/${RELEASE_PATHS.cliProgram}`]
export const CONTAINER_MODULE_PATH = `${CONTAINER_PATHS.project}/${RELEASE_PATHS.actorsModule}`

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

/**
 * Returns the files from which the image of a release is built. Their folder is the build context, and its
 * ignore file admits only the release, so that no key reaches the builder.
 */
export function imageFiles(release: Release): ReadonlyArray<RenderedFile> {
  const containerfile = `${GENERATED_NOTICE}
# The Node version is part of the build. All replicas, and the command that upgrades them, need the same one.
ARG BASE=node:${process.versions.node}-slim
FROM $BASE
WORKDIR ${CONTAINER_PATHS.project}
COPY release ${CONTAINER_PATHS.project}
ENV NODE_ENV=production
USER ${CONTAINER_USER_ID}:${CONTAINER_USER_ID}
CMD ["node", "${RELEASE_PATHS.replicaProgram}"]
`
  return [
    { path: "Containerfile", text: containerfile },
    { path: ".dockerignore", text: `${GENERATED_NOTICE}\n*\n!release\n` },
    ...sortedFiles(readFiles(release.folder)).map(([path, bytes]) => ({
      path: `release/${path}`,
      text: "",
      bytes,
    })),
  ]
}

export function containerEnvironment(manifest: Manifest, name: string): Record<string, string> {
  const [key, ca] = [`${CONTAINER_PATHS.keys}/replica.key`, `${CONTAINER_PATHS.keys}/${CA_FILE_NAME}`]
  return {
    ...replicaEnvironment(manifest, {
      name,
      module: CONTAINER_MODULE_PATH,
      data: CONTAINER_PATHS.data,
      key,
      ca,
    }),
    LOCKSTEP_HEALTH_PORT: String(HEALTH_PORT),
  }
}
