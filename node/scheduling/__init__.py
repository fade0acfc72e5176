"""What a node does with plans and checks. It joins `node.plans`, `node.checks` and `node.series`."""
