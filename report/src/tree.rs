//! The graph as a list of lines: each service under its callers. The terminal and the web UI show them in this order.

use crate::graph::{Graph, VertexKind};

/// One place of a service in the tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Line {
    pub vertex: usize,
    /// The edge from the line above it in the tree. `None` at a root.
    pub edge: Option<usize>,
    pub depth: usize,
    /// No further line has the same caller.
    pub is_last: bool,
    pub place: Place,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// What it calls is listed under this line.
    First,
    /// That is listed under an earlier line.
    Again,
    /// It is among its own callers.
    Cycle,
    /// The tree is too deep here. It goes on in another one below.
    Continued,
}

/// The services that have had calls or have an edge. Those that only proxies call are the roots.
pub fn lines(graph: &Graph<'_>, max_depth: usize) -> Vec<Line> {
    let size = graph.vertices.len();
    let (mut is_called, mut has_edge) = (vec![false; size], vec![false; size]);
    for edge in &graph.edges {
        is_called[edge.to] |= graph.vertices[edge.from].kind != VertexKind::Proxy && edge.from != edge.to;
        has_edge[edge.from] = true;
        has_edge[edge.to] = true;
    }
    let is_shown = |vertex: &usize| {
        let it = &graph.vertices[*vertex];
        it.kind != VertexKind::Proxy
            && (has_edge[*vertex] || it.wards.iter().any(|ward| ward.results.is_some()))
    };
    // A cycle has no service without a caller. It begins where users enter it.
    let entered =
        graph.edges.iter().filter(|it| graph.vertices[it.from].kind == VertexKind::Proxy).map(|it| it.to);
    let roots = (0..size).filter(|it| !is_called[*it]).chain(entered).chain(0..size).filter(is_shown);
    let (mut lines, mut is_listed) = (Vec::new(), vec![false; size]);
    for root in roots {
        let mut trees = vec![root];
        while let Some(root) = trees.pop() {
            if !is_listed[root] {
                trees.extend(add_tree(graph, root, max_depth, &mut is_listed, &mut lines));
            }
        }
    }
    lines
}

/// Returns the services at which it has to be continued.
fn add_tree(
    graph: &Graph<'_>,
    root: usize,
    max_depth: usize,
    is_listed: &mut [bool],
    lines: &mut Vec<Line>,
) -> Vec<usize> {
    let mut open = vec![Line { vertex: root, edge: None, depth: 0, is_last: true, place: Place::First }];
    let (mut callers, mut continued) = (Vec::new(), Vec::new());
    while let Some(mut line) = open.pop() {
        let edges = graph.edges_from(line.vertex);
        callers.truncate(line.depth);
        if callers.contains(&line.vertex) {
            line.place = Place::Cycle;
        } else if is_listed[line.vertex] {
            line.place = Place::Again;
        } else if line.depth >= max_depth && !edges.is_empty() {
            line.place = Place::Continued;
            continued.push(line.vertex);
        } else {
            is_listed[line.vertex] = true;
            callers.push(line.vertex);
            open.extend(edges.clone().rev().map(|index| Line {
                vertex: graph.edges[index].to,
                edge: Some(index),
                depth: line.depth + 1,
                is_last: index + 1 == edges.end,
                place: Place::First,
            }));
        }
        lines.push(line);
    }
    continued
}
