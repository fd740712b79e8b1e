import { importProperties } from "../../core/test/runs.ts"

await importProperties(import.meta.dirname)
