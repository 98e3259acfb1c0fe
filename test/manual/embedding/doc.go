// Package embedding tests the Go API as docs/embedding.md describes it: on real maps, and without
// CAP_SYS_ADMIN.
package embedding
