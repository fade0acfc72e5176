"""The Quart application of a bare `Core`, and the steps that `api/app.py` shares with it."""

from collections.abc import Callable
from functools import cache, partial

from quart import Response, current_app, has_websocket_context, request, websocket
from quart.routing import QuartRule
from quart_trio import QuartTrio
from werkzeug.exceptions import HTTPException, MethodNotAllowed, NotFound

from api import core_routes
from api.access.grant import current_grant, require_declared
from api.access.topics import TopicPaths
from api.errors import Problem, file_problem, internal, unreadable
from api.http.body import LeanHTTP
from api.http.exchange import Exchange
from api.routes.catching_up import warn_while_incomplete
from eventbus.log import Logger
from node.core import Core, StoreUnreadable
from node.schema.file_error import FileError

_log = Logger("dayfly.api")


class _LazyRule(QuartRule):
    """A route that compiles the functions behind `url_for` at their first use.

    Compiling them all would take most of a node's start, and some Pythons fail if two threads are in
    `ast.parse`. The method is private to Werkzeug. If it goes away, nothing calls this override.
    """

    def _compile_builder(self, append_unknown: bool = True) -> Callable[..., tuple[str, str]]:
        compiled = cache(partial(super()._compile_builder, append_unknown))
        return lambda *arguments, **values: compiled()(*arguments, **values)


def core_app(core: Core) -> QuartTrio:
    """Return an application with only the two routes of the core, for `serve`."""
    app = empty_app()
    app.before_request(partial(require_right, app))
    routes = core_routes.make_blueprint(core)
    warn_while_incomplete(routes, core)
    app.register_blueprint(routes)
    add_error_handlers(app, advice="the routes of the core are /postNewData and /listAllRecentData")
    return app


def empty_app() -> QuartTrio:
    app = QuartTrio("dayfly", static_folder=None)
    app.url_rule_class = _LazyRule
    app.asgi_http_class = LeanHTTP
    app.config["MAX_CONTENT_LENGTH"] = None  # api/http/body.py limits the size of bodies instead
    app.config["RESPONSE_TIMEOUT"] = None
    app.config["BODY_TIMEOUT"] = None
    app.url_map.merge_slashes = False  # an id may contain any slashes
    return app


async def require_right(app: QuartTrio) -> None:
    rule = request.url_rule
    if rule is not None and not (request.method == "OPTIONS" and rule.provide_automatic_options):
        require_declared(app.view_functions[rule.endpoint], current_grant())


def add_error_handlers(
    app: QuartTrio, paths: TopicPaths | None = None, advice: str = "/docs lists all routes"
) -> None:
    """Turn exceptions into responses.

    Args:
        paths: explains a wrong path that may be meant as a topic.
        advice: tells a client that has asked for an unknown route where to find the right one.
    """
    app.register_error_handler(Problem, _show_problem)
    app.register_error_handler(FileError, _show_file_error)
    app.register_error_handler(StoreUnreadable, _show_unreadable)
    app.register_error_handler(HTTPException, partial(_show_http, paths, advice))
    app.register_error_handler(Exception, _show_bug)


async def _show_problem(problem: Problem) -> Response:
    scope = websocket.scope if has_websocket_context() else request.scope
    return Exchange.of(scope).state.refuse(problem, scope["path"]).response()


async def _show_file_error(error: FileError) -> Response:
    return await _show_problem(file_problem(error))


async def _show_unreadable(error: StoreUnreadable) -> Response:
    return await _show_problem(unreadable(error))


async def _show_http(paths: TopicPaths | None, advice: str, error: HTTPException) -> Response:
    # The traceback leads back to the request, and that cycle would keep the whole connection in memory.
    (websocket if has_websocket_context() else request).routing_exception = None
    if has_websocket_context():
        if any(rule.websocket for rule in current_app.url_map.iter_rules()):
            advice = "use /v1/ws or /websocket"
        problem = Problem("not-found", f"no WebSocket at this path; {advice}")
    elif isinstance(error, MethodNotAllowed):
        allowed = ", ".join(sorted(error.valid_methods or []))
        problem = Problem(
            "method", f"this route does not support {request.method[:40]}; use {allowed}", {"allow": allowed}
        )
    elif isinstance(error, NotFound):
        problem = Problem("not-found", f"no such route; {advice}", subcode="no-route")
    else:
        problem = Problem("bad-request", str(error.description))
    if paths is not None and isinstance(error, MethodNotAllowed | NotFound) and not has_websocket_context():
        problem = paths.explain(problem, request.method, request.path)
    return await _show_problem(problem)


async def _show_bug(error: Exception) -> Response:
    if (
        isinstance(error, ExceptionGroup) and error.split(StoreUnreadable)[1] is None
    ):  # from a view with tasks
        return await _show_problem(unreadable(error))
    _log.error("request failed", path=request.path[:200], exc_info=error)
    return await _show_problem(internal(error))
