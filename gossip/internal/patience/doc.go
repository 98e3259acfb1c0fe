// Package patience tells a member that answers late from one that is silent.
//
// TCP costs both ends about ten times as much as a packet. If late answers led to TCP, an overloaded
// cluster would keep itself overloaded. So periodic queries go by packet, and only silence justifies
// a stream:
//
//   - Each answer by packet measures the member's delay, even if its caller has long given up.
//   - The patience with a member is a second plus twice its longest recent delay.
//   - A [Query] is repeated by TCP if it gets no answer within the patience.
//   - A [Member] is silent once such a query, and all later ones, have got no answer by packet. Its
//     queries then go both ways at once, until a packet brings an answer.
//   - A member is late if it is not silent, and too slow for a ping. A ping to it then times out
//     although the path works, so the timeout justifies no probe by TCP and no check of the path.
//
// HAZARD: the packets of a late member become blocked. Its queries then fail for as long as the
// patience, which is at most a minute, before they go by TCP.
package patience
