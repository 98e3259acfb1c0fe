// Package page tests the agent's web page, api/page, in a headless Chromium:
//
//	make soak PARTS=page
//
// It is a module of its own, so that the browser's libraries stay out of the agent's go.mod.
package page
