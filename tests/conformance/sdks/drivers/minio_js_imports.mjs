// Module hook for minio-js's functional tests. It resolves their imports, those of the SDK's TypeScript sources included,
// to the released packages in $SUITE_MODULES. Needs Node.js 20.6 or later.
import { register } from "node:module";
import { pathToFileURL } from "node:url";
import { isMainThread } from "node:worker_threads";

const modules = pathToFileURL(`${process.env.SUITE_MODULES}/`).href;
const isSuite = (url) => url?.endsWith("/functional-tests.js");

if (isMainThread) register(import.meta.url);

export async function resolve(specifier, context, next) {
  if (isSuite(specifier)) return { ...(await next(specifier, context)), format: "module" };
  if (!isSuite(context.parentURL)) return next(specifier, context);
  const source = specifier.match(/^\.\.\/\.\.\/src\/(.+)\.ts$/);
  return next(source ? `./minio/dist/esm/${source[1]}.mjs` : specifier, { ...context, parentURL: modules });
}
