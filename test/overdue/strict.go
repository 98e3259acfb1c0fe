//go:build realtime

package overdue

const strict = true
