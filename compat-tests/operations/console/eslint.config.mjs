import css from "@eslint/css";
import js from "@eslint/js";
import globals from "globals";

const makesMarkup = ["innerHTML", "outerHTML", "insertAdjacentHTML", "write"];

export default [
  {
    ...js.configs.recommended,
    files: ["console.js"],
    languageOptions: { sourceType: "script", globals: globals.browser },
    rules: {
      ...js.configs.recommended.rules,
      "no-eval": "error",
      "no-restricted-properties": ["error", ...makesMarkup.map((property) => ({ property }))],
    },
  },
  {
    files: ["console.css"],
    language: "css/css",
    plugins: { css },
    rules: {
      "css/no-duplicate-imports": "error",
      "css/no-empty-blocks": "error",
      "css/no-invalid-at-rules": "error",
      "css/no-invalid-properties": ["error", { allowUnknownVariables: true }],
    },
  },
];
