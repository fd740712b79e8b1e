export const OPENAPI_VERSION = "3.1.0"
