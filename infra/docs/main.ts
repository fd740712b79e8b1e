// `npm run docs`: updates the generated parts of docs/reference/.
import { writeReference } from "./reference.ts"

await writeReference()
