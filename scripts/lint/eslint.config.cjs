// The recommended rules, for programs that run in Node.js, in a browser or as a Worker.
const js = require("@eslint/js");
const globals = require("globals");

module.exports = [js.configs.recommended, { languageOptions: { globals: { ...globals.node, ...globals.browser } } }];
