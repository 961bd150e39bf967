"""Finds the statements with which a program configures a library in its own process only.

A forked pool inherits `mpmath.mp.dps = 50` or `torch.set_default_dtype(…)`, and a worker does not.
Libraries keep such settings in too many ways to compare them, so this reads the user's source.
"""

from __future__ import annotations

import ast
import functools
import re
import sys
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from types import ModuleType
from typing import Final

from titan.sdk.graph import sources
from titan.sdk.graph.projects import is_users_module

VARIABLE: Final = "os.environ."  # followed by its name, or by `ANY`
ANY: Final = "*"
_LOADS_VARIABLES: Final = frozenset(("load_dotenv", "read_env", "load_env", "read_dotenv"))
_SETTER: Final = re.compile(
    r"set(?!attr).*|.*[cC]onfig.*|(add|use|enable|disable|register|activate|install|init)(_.*)?|update|rc"
    r"|.*patch.*|pickle|tzset|umask|field_size_limit|simplefilter|filterwarnings"
    r"|reset_.*|.*textdomain"
)
# Those that change a setting even if the program takes their result.
_SWITCH: Final = re.compile(
    r"set_.*|set(locale|dlopenflags|context)|(de)?activate(_.*)?|(enable|disable|use|install)(_.*)?"
    r"|field_size_limit|umask|configure"
)
# It returns the library's own settings, and not a new object.
_GETTER: Final = re.compile(
    r"(get|current|default|global).*(config|context|option|setting|registry|default).*",
    re.IGNORECASE,
)
_ALWAYS: Final = frozenset(("logging.addLevelName",))
_OWN_SEEDS: Final = ("random.", "numpy.", "torch.", "pylab.")  # `lost_state.py` warns of those
# A call whose result is dropped has an effect. Unless that is one of these, it may be on the library.
_OTHER_EFFECT: Final = re.compile(
    r".*(assert|check|close|copy|download|dump|export|fill|log|plot|print|put|run|save|seed|show|shuffle"
    r"|sleep|test|to_|valid|wait|write).*|.*_|main|echo|debug|info|warning|error"
)
_SCOPE: Final = re.compile(
    r".*(config|context|options|_mode|_grad|_enabled)|work(dps|prec)|autocast|freeze_time"
)
_CATCHES_WARNINGS: Final = re.compile(r"catch_warnings\(.*(?:'error'|record=True)")
_MUTATORS: Final = frozenset(("append", "extend", "insert", "remove", "pop", "clear", "setdefault"))
_CALLS: Final = frozenset(("submit", "map", "Parallel", "compute", "run_in_executor"))
_WRAPPERS: Final = frozenset(("delayed", "partial", "task"))
# They concern the caller's process alone, or `lost_state.py` compares their values.
_PASSED_OVER: Final = re.compile(
    r"decimal\.(?!DefaultContext\.).*|loguru\.(?!logger\.(add|configure)$).*|structlog\.(?!configure).*|"
    r"dask\.(?!config\.).*|(asyncio|atexit|faulthandler|gc|joblib|multiprocessing|pytest|signal"
    r"|threading|titan|titan_sdk|uvloop)\..*|sys\.(?!setrecursionlimit|set_int_max).*|os\.(?!umask|environ\.).*"
    r"|(numpy|pylab)\.seterr|.*\.(set_seed|set_start_method|get_context)|matplotlib\.use|setuptools\..*"
)
_ONLY_WITH: Final = {
    "warnings": "'error'",
    "logging": "filename=",
}  # the rest changes only messages
_OF_DASK_CALLER: Final = frozenset(("scheduler", "pool", "num_workers"))
_REEXPORTS_MAX: Final = 8
LEVEL: Final = "logging level"
_LOG_TARGET: Final = re.compile(
    r"logging\.(FileHandler|handlers\.\w+Handler|config\.\w+Config)|loguru\.logger\.add"
)
_LOGS: Final = frozenset(
    ("debug", "info", "success", "warn", "warning", "error", "exception", "critical", "log")
)
_GUESSED: Final = "()"  # ends the name of a call that may be a setting
_PLOTTING: Final = frozenset(("altair", "bokeh", "matplotlib", "plotly", "seaborn", "streamlit"))
_PLOTS: Final = frozenset(("plot", "savefig", "hist", "plt", "sns", *_PLOTTING))


def left_behind(
    trees: Mapping[ModuleType, ast.Module], *, repeated: Collection[ModuleType], reads: set[str]
) -> list[str]:
    """The dotted names of the settings. Workers import `repeated`, and run the functions in `reads`."""
    here: list[tuple[ast.Module, ast.AST]] = []
    there: list[tuple[ast.Module, ast.AST]] = []
    for module, tree in trees.items():
        for statement in tree.body:
            is_repeated = module in repeated and not sources.is_guard(statement)
            nodes = (*sources.walk(statement), *_registrations(statement))
            (there if is_repeated else here).extend((tree, one) for one in nodes)
    here += _called_by(here, trees.values(), passed_over=reads)
    setups = {name for tree in trees.values() for name in _setups(tree)}
    for tree in trees.values():
        own = (one for one in sources.functions_in(tree) if one.name in reads | setups)
        there += ((tree, one) for function in own for one in ast.walk(function))
    there += _called_by(there, trees.values(), passed_over=())
    used = {
        full.partition(".")[0]
        for tree in trees.values()
        for name, full in _libraries(tree).items()
        if name in reads
    }
    used |= set() if reads.isdisjoint(_PLOTS) else _PLOTTING
    # A worker that loads variables again lacks the file, which projects usually ignore.
    lacked = _settings(here) - _settings(there) | _settings(there) & {VARIABLE + ANY}
    if "matplotlib" in used and _has_other_style(lacked, there=_settings(there)):
        lacked.add("matplotlib.rcParams")
    lacked = {LEVEL if one.startswith(LEVEL) else one for one in lacked}  # of any logger
    if reads.isdisjoint(("info", "debug")):
        lacked.discard(LEVEL)
    if reads.isdisjoint(_LOGS):
        lacked = {one for one in lacked if not _LOG_TARGET.fullmatch(one)}
    if _draws_on_open_figure(reads):
        lacked.add("matplotlib.pyplot.figure")
    return sorted(one for one in lacked if _matters(one, used))


def _draws_on_open_figure(reads: set[str]) -> bool:
    pyplot = sys.modules.get("matplotlib.pyplot")
    is_own = not reads.isdisjoint(("figure", "Figure", "subplots", "subplot_mosaic"))
    return bool(pyplot and reads & {"plt", "savefig"} and not is_own and pyplot.get_fignums())


def _has_other_style(lacked: set[str], *, there: set[str]) -> bool:
    """pyplot's calls mostly draw, so only the values tell whether one has changed a setting."""
    module = sys.modules.get("matplotlib")
    known = (one for one in (*lacked, *there) if not one.endswith(_GUESSED))
    if module is None or any(one.partition(".")[0] in _PLOTTING for one in known):
        return False
    # The methods of these objects would choose a backend.
    now, first = dict(dict.items(module.rcParams)), dict.items(module.rcParamsOrig)
    changed = {name for name, one in first if repr(now.get(name)) != repr(one)}
    return bool(changed - {"backend", "backend_fallback", "interactive"})


def _registrations(statement: ast.stmt) -> Iterator[ast.Expr]:
    """Decorators that hand a definition to a library, as the statements that they stand for."""
    for one in getattr(statement, "decorator_list", ()):
        function = getattr(one, "func", one)
        if "register" in getattr(function, "attr", getattr(function, "id", "")):
            yield ast.Expr(ast.Call(function, [], []))


def _matters(setting: str, used: set[str]) -> bool:
    """Whether it may change the result of a call that names these packages."""
    package, is_guessed = setting.partition(".")[0], setting.endswith(_GUESSED)
    if package in _PLOTTING or package == "dask":
        return package in used and not is_guessed
    return package in used or not is_guessed


def _called_by(
    code: Iterable[tuple[ast.Module, ast.AST]],
    trees: Iterable[ast.Module],
    *,
    passed_over: Collection[str],
) -> list[tuple[ast.Module, ast.AST]]:
    """The code of the user's functions that this code calls, at any depth."""
    by_name: dict[str, list[tuple[ast.Module, ast.AST]]] = {}
    for tree in trees:
        for function in sources.functions_in(tree):
            is_task = any("task" in ast.unparse(one) for one in function.decorator_list)
            if not is_task and function.name not in passed_over:
                by_name.setdefault(function.name, []).append((tree, function))
    found = list(code)
    given = len(found)
    for _, node in found:
        for name in _maybe_called(node):
            for tree, called in by_name.pop(name, ()):
                found += ((tree, one) for one in ast.walk(called))
    return found[given:]


def _maybe_called(node: ast.AST) -> Iterator[str]:
    """Also a function that is handed on, as to a timer or a table of commands, unless it is submitted."""
    handed: Iterable[ast.AST] = ()
    if isinstance(node, ast.Call):
        yield (name := getattr(node.func, "attr", "") or getattr(node.func, "id", ""))
        handed = () if name in _CALLS or name in _WRAPPERS else node.args
    elif isinstance(node, ast.List | ast.Tuple | ast.Dict):
        handed = ast.iter_child_nodes(node)
    yield from (one.id for one in handed if isinstance(one, ast.Name))


def _settings(code: Iterable[tuple[ast.Module, ast.AST]]) -> set[str]:
    found = (name for tree, node in code for name in _set_by(node, tree))
    return {one for one in found if one and not _PASSED_OVER.fullmatch(one)}


@functools.lru_cache(maxsize=sources.FILES_MAX)
def _submitting(tree: ast.Module) -> frozenset[str]:
    """The names of what submits calls, with the module's functions that do so at any depth."""
    called = [(it.name, sources.touched(ast.walk(it)).called) for it in sources.functions_in(tree)]
    found = _CALLS
    while more := {name for name, one in called if not found.isdisjoint(one)} - found:
        found |= more
    return found


def _set_by(node: ast.AST, tree: ast.Module) -> Iterator[str]:
    libraries = _libraries(tree)
    match node:
        case ast.Attribute(ctx=ast.Store()):
            yield _dotted(node, libraries)
        case ast.Call(func=ast.Attribute(value=logger, attr="setLevel"), args=[level]):
            if not re.search("WARN|ERROR|CRITICAL", ast.unparse(level)):
                yield f"{LEVEL} of {ast.unparse(logger)}"
        case ast.Call(func=function) if _LOG_TARGET.fullmatch(name := _dotted(function, libraries)):
            yield name
        case ast.Subscript(ctx=ast.Store(), value=owner, slice=key):
            yield _with_key(_dotted(owner, libraries), key)
        case ast.Expr(value=ast.Call(func=function, args=arguments, keywords=keywords)):
            owner_name, _, last = (name := _dotted(function, libraries)).rpartition(".")
            if name == "os.environ.update" or last in _LOADS_VARIABLES:
                yield VARIABLE + ANY
            elif owner_name == "os.environ":
                yield _with_key(owner_name, arguments[0]) if last == "setdefault" else ""
            elif name == "dask.config.set" and not arguments:
                yield "" if _OF_DASK_CALLER.issuperset(one.arg for one in keywords) else name
            elif name == "logging.basicConfig" and "level=" in ast.unparse(node):
                yield name if "filename=" in ast.unparse(node) else LEVEL
            elif name in _ALWAYS or (last == "seed" and not name.startswith(_OWN_SEEDS)):
                yield name if name in _ALWAYS else name and f"{name}{_GUESSED}"
            elif (telling := _ONLY_WITH.get(name.partition(".")[0])) is not None:
                yield name if telling in ast.unparse(node) and _SETTER.fullmatch(last) else ""
            elif _SETTER.fullmatch(last) or (last in _MUTATORS and _is_container(owner_name)):
                yield name
            elif last == "" and getattr(function, "attr", "") == "start":
                yield from _patches([getattr(function, "value", None)], libraries)
            elif name and name.partition(".")[0] not in sys.stdlib_module_names:
                yield "" if _OTHER_EFFECT.fullmatch(last) else f"{name}{_GUESSED}"
        case ast.Assign(value=ast.Call(func=function)):  # it may return the previous setting
            if _SWITCH.fullmatch((name := _dotted(function, libraries)).rpartition(".")[2]):
                yield "" if name.partition(".")[0] in _ONLY_WITH else name
        case ast.With(items=items) if not _submitting(tree).isdisjoint(
            sources.touched(ast.walk(node)).called
        ):
            names = (_dotted(getattr(one.context_expr, "func", None), libraries) for one in items)
            yield from (one for one in names if _SCOPE.fullmatch(one.rpartition(".")[2]))
            yield from _patches((one.context_expr for one in items), libraries)
            yield from _guessed_scopes(items, libraries)
            if any(_CATCHES_WARNINGS.search(ast.unparse(one)) for one in items):
                yield "warnings.catch_warnings"


def _guessed_scopes(items: Iterable[ast.withitem], libraries: Mapping[str, str]) -> Iterator[str]:
    """A library's context manager that gives the block nothing acts on the library."""
    for one in (one for one in items if one.optional_vars is None):
        name = _dotted(getattr(one.context_expr, "func", None), libraries)
        is_known = _SCOPE.fullmatch(name.rpartition(".")[2]) or "patch" in name.split(".")
        if name and not is_known and name.partition(".")[0] not in sys.stdlib_module_names:
            yield f"{name}{_GUESSED}"


def _is_container(name: str) -> bool:
    module, _, attribute = name.rpartition(".")
    return isinstance(getattr(sys.modules.get(module), attribute, None), list | dict | set)


def _patches(calls: Iterable[ast.AST | None], libraries: Mapping[str, str]) -> Iterator[str]:
    names = (_dotted(getattr(one, "func", None), libraries) for one in calls)
    return (one for one in names if "patch" in one.split("."))


def _with_key(name: str, key: ast.expr) -> str:
    if name != "os.environ":
        return name
    return VARIABLE + (str(key.value) if isinstance(key, ast.Constant) else ANY)


def _dotted(node: ast.AST | None, libraries: Mapping[str, str]) -> str:
    """The full name of a library's attribute; "" for anything else."""
    if isinstance(node, ast.Attribute):
        return (owner := _dotted(node.value, libraries)) and f"{owner}.{node.attr}"
    if isinstance(node, ast.Subscript):
        return _dotted(node.value, libraries)
    if isinstance(node, ast.Call):
        name = _dotted(node.func, libraries)
        return name if _GETTER.fullmatch(name.rpartition(".")[2]) else ""
    return libraries.get(node.id, "") if isinstance(node, ast.Name) else ""


@functools.lru_cache(maxsize=sources.FILES_MAX)
def _libraries(tree: ast.Module) -> dict[str, str]:
    """What each imported name or its alias stands for, unless it is the user's own or also a variable."""
    nodes = list(ast.walk(tree))
    stored = Counter(
        one.id for one in nodes if isinstance(one, ast.Name) and isinstance(one.ctx, ast.Store)
    )
    named = ((name, _origin(full)) for name, full in imported(tree).items() if name not in stored)
    found = {name: full for name, full in named if not is_users_module(full.partition(".")[0])}
    for node in nodes:
        match node:
            case (
                ast.Assign(
                    targets=[ast.Name(id=name)],
                    value=ast.Name() | ast.Attribute() | ast.Call() as value,
                )
                | ast.For(
                    target=ast.Name(id=name), iter=ast.Tuple([value, *_]) | ast.List([value, *_])
                )
            ):
                if stored[name] == 1 and (full := _dotted(value, found)):
                    found[name] = full
    return found


@functools.lru_cache(maxsize=sources.FILES_MAX)
def imported(tree: ast.Module) -> dict[str, str]:
    """The full name of each imported one."""
    found, starred, defined = {}, dict[str, str](), set()
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            for one in node.names:
                top = one.name.partition(".")[0]
                found[one.asname or top] = one.name if one.asname else top
        elif isinstance(node, ast.ImportFrom) and not node.level:
            found |= {one.asname or one.name: f"{node.module}.{one.name}" for one in node.names}
            if found.pop("*", "") and (module := sys.modules.get(str(node.module))):
                names = vars(module).get("__all__") or [it for it in vars(module) if it[:1] != "_"]
                starred |= {one: f"{node.module}.{one}" for one in names}
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef | ast.arg):
            defined.add(node.arg if isinstance(node, ast.arg) else node.name)
    return {name: full for name, full in starred.items() if name not in defined} | found


def _origin(full: str) -> str:
    """The library's name of what a module of the user's has imported itself."""
    for _ in range(_REEXPORTS_MAX):
        module, name = full.rpartition(".")[::2]
        file = sources.own_file(sys.modules.get(module))
        if not (file and (tree := sources.tree_of(str(file))) and name in imported(tree)):
            break
        full = imported(tree)[name]
    return full


@functools.lru_cache(maxsize=sources.FILES_MAX)
def _setups(tree: ast.Module) -> set[str]:
    """The functions that it has each process run before its calls."""
    keywords = (one for one in ast.walk(tree) if isinstance(one, ast.keyword))
    return {
        one.value.id
        for one in keywords
        if isinstance(one.value, ast.Name) and one.arg in ("initializer", "setup")
    }


def set_up_in(tree: ast.Module) -> set[str]:
    """The names that those functions use. Such globals last as long as the process."""
    functions = (one for one in sources.functions_in(tree) if one.name in _setups(tree))
    return {it.id for one in functions for it in ast.walk(one) if isinstance(it, ast.Name)}
