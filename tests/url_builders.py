"""Let Werkzeug compile a route's URL builders when they are used, instead of when the route is added.

The tests build thousands of applications, and three quarters of that time would go to builders that nothing
calls. The method is private, so the product leaves it alone, and the tests also run if it is gone.
"""

from werkzeug.routing import Rule


def compile_url_builders_lazily() -> None:
    compile_builder = getattr(Rule, "_compile_builder", None)
    if compile_builder is None:
        return

    def postponed(rule, *arguments, **keywords):
        def build(rule, /, **values):
            return compile_builder(rule, *arguments, **keywords)(rule, **values)

        return build

    Rule._compile_builder = postponed
