/** Signs that a test file changes or examines its whole process. */
const SIGNS = [
  /\bvi\.(mock|doMock|resetModules|spyOn|stubEnv|stubGlobal|useFakeTimers)\(/,
  // OpenTelemetry's providers are global, and the framework's instruments stay with the first.
  /from "(@opentelemetry\/|[^"]*telemetry\/)/,
  /\bprocess\.(on|once|chdir|cpuUsage|threadCpuUsage|memoryUsage|getActiveResourcesInfo)\(|\/proc\/self|"node:v8"/,
]

/**
 * Whether a quick test file with this text must run in a new process. The others share their workers, because
 * loading the framework costs more than most of them do.
 */
export function needsOwnProcess(text: string): boolean {
  return SIGNS.some((sign) => sign.test(text))
}

/** Whether a test file with this text mocks or reloads modules. Vitest cannot do that inside a bundle. */
export function replacesModules(text: string): boolean {
  return /\bvi\.(mock|doMock|resetModules)\(/.test(text)
}
