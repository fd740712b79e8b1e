#!/usr/bin/env node
import { enableCompileCache } from "./compile-cache.ts"

enableCompileCache()
await import("./main.ts") // a static import would be compiled before the cache is on
