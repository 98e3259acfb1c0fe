package agent

import (
	"context"
	"time"

	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/node"
)

// served is the Node as the HTTP server sees it. Its status also has the findings about the agent's
// process and files.
type served struct {
	*node.Node
	board *finding.Board
	file  *configFile
}

func (n served) Status(ctx context.Context) (node.Status, error) { return n.StatusWithin(ctx, 0) }

func (n served) StatusWithin(ctx context.Context, age time.Duration) (node.Status, error) {
	s, err := n.Node.StatusWithin(ctx, age)
	if err != nil {
		return s, err
	}
	n.file.check(n.board) // No event announces a change of the file.
	finding.Add(&s, n.board.List())
	return s, nil
}
