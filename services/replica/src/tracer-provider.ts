import { type ProxyTracerProvider, trace, type TracerProvider } from "@opentelemetry/api"
import type { SpanProcessor } from "@opentelemetry/sdk-trace"

export function registeredProvider(): TracerProvider | undefined {
  // Another copy of the API may have registered the proxy, so `instanceof` cannot recognise it.
  const proxy: TracerProvider & Partial<ProxyTracerProvider> = trace.getTracerProvider()
  if (proxy.getDelegate === undefined) return proxy
  return proxy.getDelegateTracer?.("lockstep") === undefined ? undefined : proxy.getDelegate()
}

/** The SDK has no public way to add a processor to those that it configures from the environment. */
export function addProcessor(provider: TracerProvider, processor: SpanProcessor): boolean {
  const processors: unknown = Reflect.get(
    new Object(Reflect.get(provider, "_activeSpanProcessor")),
    "_spanProcessors",
  )
  return Array.isArray(processors) && processors.push(processor) > 0
}
