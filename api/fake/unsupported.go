package fake

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/mapgossip/mapgossip/node"
)

// unsupported returns the error of a method that needs a store or another member.
func unsupported(method string) error {
	return fmt.Errorf("%s of a fake Node: %w: embed the Node and override the method, or use a real Node with mapwatch/fake", method, errors.ErrUnsupported)
}

// Put fails with errors.ErrUnsupported.
func (f Node) Put(_ context.Context, _, _, _ string) (node.WriteReport, error) {
	return node.WriteReport{}, unsupported("Put")
}

// PutCounters fails with errors.ErrUnsupported.
func (f Node) PutCounters(_ context.Context, _, _, _ string) (node.WriteReport, error) {
	return node.WriteReport{}, unsupported("PutCounters")
}

// Delete fails with errors.ErrUnsupported.
func (f Node) Delete(_ context.Context, _, _ string) (node.WriteReport, error) {
	return node.WriteReport{}, unsupported("Delete")
}

// Load fails with errors.ErrUnsupported.
func (f Node) Load(context.Context, string, io.Reader, node.LoadOptions) (node.WriteReport, error) {
	return node.WriteReport{}, unsupported("Load")
}

// Survey fails with errors.ErrUnsupported.
func (f Node) Survey(_ context.Context, _, _, _ string) (node.Survey, error) {
	return node.Survey{}, unsupported("Survey")
}

// Handover fails with errors.ErrUnsupported.
func (f Node) Handover(context.Context, string) (node.HandoverReport, error) {
	return node.HandoverReport{}, unsupported("Handover")
}

// Merge fails with errors.ErrUnsupported.
func (f Node) Merge(context.Context, string) error {
	return unsupported("Merge")
}
