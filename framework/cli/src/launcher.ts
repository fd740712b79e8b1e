#!/usr/bin/env node
import { enableCompileCache } from "@lockstep/replica-service/compile-cache"

enableCompileCache()
await import("./main.ts") // a static import would be compiled before the cache is on
