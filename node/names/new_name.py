"""Default node names."""

_FIRST = (
    "able agile airy alert amber ample azure bold brave breezy bright brisk broad bronze busy calm candid "
    "cheery civil clean clear clever cosmic cosy crisp curly daring deep eager early easy epic fair "
    "famous fancy fast fine firm fluffy fond free fresh gentle glad golden good grand great green handy "
    "happy hardy hearty honest humble icy ideal jolly keen kind large light lively loyal lucky lunar "
    "mellow merry mighty mild misty modest neat nimble noble patient placid plucky polite prime proud "
    "pure quick quiet rapid ready regal robust rosy royal ruby rustic sandy serene sharp shiny silent "
    "silver simple sleek smart smooth snowy snug social solar solid spry stable steady sturdy sunny super "
    "swift tidy tiny tough true vast vivid warm wise witty young zesty"
)
_SECOND = (
    "badger bear beaver bee bison bobcat camel canary cat condor coral crab crane cricket deer dingo "
    "dolphin dove dragon duck eagle egret elk falcon ferret finch fox frog gecko gibbon goose gull hare "
    "hawk heron hippo horse ibex ibis iguana impala jaguar jay kiwi koala lark lemur lion lizard llama "
    "lobster lynx magpie mantis marlin marmot marten mole moose moth mouse newt octopus orca osprey otter "
    "owl oyster panda parrot pelican penguin pigeon plover pony puffin puma quail rabbit raccoon raven "
    "robin rooster salmon seal shark sheep shrimp snail sparrow spider squid squirrel stork swan tapir "
    "tern tiger toad toucan trout tuna turtle walrus whale wolf wombat wren yak zebra alpaca beetle "
    "bunting cuckoo donkey gazelle hamster hornet jackdaw kestrel manatee martin narwhal panther swallow "
    "starling thrush urchin"
)


def new_name(random: bytes) -> str:
    """Return a name such as `calm-otter` from at least eight random bytes.

    There are 16,000 names, so one in 350 clusters of ten nodes has a collision.
    """
    first, second = _FIRST.split(), _SECOND.split()
    number = int.from_bytes(random[:8])
    return f"{first[number % len(first)]}-{second[number // len(first) % len(second)]}"
